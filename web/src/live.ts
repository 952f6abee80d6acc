/** Receives the lag reports, and notices when they stop. */

import { useLayoutEffect, useState } from 'preact/hooks';
import { type Lag, type PipelineLag, checkSession } from './api';
import { ADMIN_PORT } from './session';
import { withKey } from './session-key';
import { pipelinesOf } from './status/numbers';

const RECONNECT_MS = 2000;
/** A silent stream may be dead without an error, so it is reopened after four of the longest refresh intervals. */
const SILENT_MS = 60000;

export interface Live {
  /** Its pipelines are sorted, the worst first. */
  lag?: Lag;
  /** Why no report arrives: a title and the next step. */
  failure?: [string, string];
  /** The pipelines whose report is too old. */
  stale: string[];
}

/** By pipeline: the time of its report, and when that was by this browser's clock, which may differ from the server's. */
type Received = Map<string, { at: number; here: number }>;

function receive(pipelines: PipelineLag[], before: Received): Received {
  return new Map(pipelines.map(({ pipeline, at }) => {
    const known = before.get(pipeline);
    // The first report may be of any age. One that follows it is new.
    return [pipeline, known?.at === at ? known : { at, here: known ? Date.now() : Math.min(at, Date.now()) }];
  }));
}

/** In the order of their first problems, and then by name. */
function worstFirst({ pipelines, problems }: Lag): PipelineLag[] {
  const ranked = [...new Set(problems.flatMap(pipelinesOf))];
  const rank = (p: PipelineLag): number => ranked.includes(p.pipeline) ? ranked.indexOf(p.pipeline) : ranked.length;
  return [...pipelines].sort((a, b) => rank(a) - rank(b) || a.pipeline.localeCompare(b.pipeline));
}

/** Three refreshes were missed, and at least the ten seconds after which a worker counts as dead. */
function staleNames(lag: Lag | undefined, received: Received): string[] {
  const isStale = (p: PipelineLag): boolean =>
    Date.now() - (received.get(p.pipeline)?.here ?? 0) > 1000 * Math.max(10, 3 * ((lag?.refresh_seconds ?? 0) + p.took_seconds));
  return lag?.pipelines.filter(isStale).map(p => p.pipeline) ?? [];
}

export function useLive(isEnabled: boolean): Live {
  const [live, setLive] = useState<Live>({ stale: [] });
  useLayoutEffect(() => {
    if (!isEnabled) return;
    let received: Received = new Map();
    let events: EventSource;
    let timer: number;
    const schedule = (next: () => void, milliseconds: number): void => {
      clearTimeout(timer);
      timer = setTimeout(next, milliseconds);
    };
    // An `EventSource` gives up after a proxy's 502, so the page reconnects by itself.
    const reconnect = (): void => {
      events.close();
      schedule(connect, RECONNECT_MS);
    };
    const connect = (): void => {
      events = new EventSource(withKey('events'));
      schedule(reconnect, SILENT_MS);
      events.onmessage = ({ data }) => {
        schedule(reconnect, SILENT_MS);
        try {
          const report: Lag = JSON.parse(data);
          const lag = { ...report, pipelines: worstFirst(report) };
          received = receive(lag.pipelines, received);
          setLive({ lag, stale: staleNames(lag, received) });
        } catch {
          setLive(live => ({ ...live, failure: ['Unreadable data', 'The server may be running a different version: reload the page.'] }));
        }
      };
      events.onerror = () => {
        // The stream was refused, and an `EventSource` does not reveal the status.
        if (ADMIN_PORT === 'this' && events.readyState === EventSource.CLOSED) void checkSession();
        reconnect();
        setLive(live => ({ ...live, failure: ['Connection lost', 'Reconnecting.'] }));
      };
    };
    connect();
    const watch = setInterval(() => setLive(live => {
      const stale = staleNames(live.lag, received);
      return stale.join() === live.stale.join() ? live : { ...live, stale };
    }), 1000);
    return () => {
      events.close();
      clearTimeout(timer);
      clearInterval(watch);
      setLive({ stale: [] });
    };
  }, [isEnabled]);
  return live;
}
