/** The charts of a pipeline's last 24 hours, and the periods that stand out in them. */

import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { type Schemas, get } from '../api';
import { compact, count, moment, rate, span } from '../format';
import { usePolling } from '../task';
import type { Tone } from '../ui';
import { type Band, Chart, type Line } from './chart';

const POLL_MS = 5000;
/** A shorter due lag is routine. */
const LAG_SECONDS = 5;

const RANGES = { '5 minutes': ['hour', 300], '15 minutes': ['hour', 900], '1 hour': ['hour', 3600], '24 hours': ['day', 86400] } as const;

type Range = keyof typeof RANGES;
type Series = Schemas['Series'];
type Column = Exclude<keyof Series, 'start' | 'step_seconds'>;
type Values = (number | null)[];

const records = { format: count, tick: compact };
const perSecond = { format: rate, tick: compact };
const seconds = { format: span, tick: (n: number): string => n && n < 1 ? `${compact(n * 1000)}ms` : n < 60 ? `${compact(n)}s` : span(n) };

const CHARTS: Record<string, (Omit<Line, 'values'> & { column: Column })[]> = {
  'Due lag': [
    { column: 'due', label: 'due (≤)', color: 'due', ...records },
    { column: 'due_lag_seconds', label: 'age of the oldest', color: 'warn', dash: [5, 3], isOnRight: true, ...seconds },
  ],
  'Waiting and held': [
    { column: 'waiting', label: 'waiting (≤)', color: 'calm', ...records },
    { column: 'held', label: 'held', color: 'warn', dash: [5, 3], ...records },
  ],
  'Records per second': [
    { column: 'succeeded', label: 'succeeded', color: 'good', ...perSecond },
    { column: 'retried', label: 'retried', color: 'warn', dash: [5, 3], ...perSecond },
    { column: 'dead', label: 'dead', color: 'bad', dash: [2, 2], ...perSecond },
    { column: 'dropped', label: 'dropped', color: 'wire', dash: [8, 2, 2, 2], ...perSecond },
  ],
  'Handler latency (estimated)': [
    { column: 'p50_seconds', label: 'median', color: 'due', ...seconds },
    { column: 'p99_seconds', label: '99th percentile', color: 'calm', dash: [5, 3], ...seconds },
  ],
};

/** The result of a team's own consumer is unknown. */
const RETURNED = { label: 'returned', color: 'calm' } as const;

/** Those with a tone are also marked in the charts. */
const PERIODS: { label: string; columns: Column[]; above?: number; tone?: Tone; isEvent?: boolean }[] = [
  { label: 'Lag', columns: ['due_lag_seconds'], above: LAG_SECONDS },
  { label: 'Failures', columns: ['retried', 'dead'] },
  { label: 'Paused', columns: ['paused'], tone: 'warn' },
  { label: 'Breaker open', columns: ['breaker_open'], tone: 'bad' },
  { label: 'Replay', columns: ['replaying'], tone: 'calm' },
  { label: 'Worker lost', columns: ['worker_lost'], tone: 'bad', isEvent: true },
];

/** The shortest range that has all measurements of the last hour. */
function fittingRange({ due, step_seconds: step }: Series): Range {
  const first = due.findIndex(value => value != null);
  const measured = first < 0 ? 0 : (due.length - first) * step;
  return (['5 minutes', '15 minutes'] as const).find(range => RANGES[range][1] >= measured) ?? '1 hour';
}

export function History({ pipeline, returns }: { pipeline: string; returns: boolean }): VNode {
  const [history, setHistory] = useState<Schemas['History']>();
  const [error, setError] = useState<Error | null>(null);
  const [chosen, setRange] = useState<Range>();
  const range = chosen ?? (history ? fittingRange(history.hour) : '1 hour');
  usePolling(POLL_MS, () => get(pipeline, 'history').then(setHistory).then(() => setError(null), setError), true);
  const [name, duration] = RANGES[range];
  const charts = useMemo(() => history && <Charts series={history[name]} hour={history.hour} duration={duration} returns={returns} />, [history, range, returns]);
  return <section class="card part spaced history">
    <div class="row apart">
      <h2>History</h2>
      <div class="segments" role="group" aria-label="Time range">{(Object.keys(RANGES) as Range[]).map(label =>
        <button aria-pressed={label === range} onClick={() => setRange(label)}>{label}</button>)}</div>
    </div>
    {error && <p class="soft">{history ? 'The charts are not live' : 'No history yet'}: {error.message}</p>}
    {charts}
  </section>;
}

function Charts({ series, hour, duration, returns }: { series: Series; hour: Series; duration: number; returns: boolean }): VNode {
  const step = series.step_seconds * 1000;
  const steps = Math.min(duration / series.step_seconds, series.due.length);
  const start = series.start + (series.due.length - steps) * step;
  const times = Array.from({ length: steps }, (_, index) => start + index * step);
  const values = (column: Column): Values => series[column].slice(-steps);
  const periods = PERIODS.map(({ columns, above = 0, ...period }) => {
    const all = columns.map(values);
    const isOngoing = columns.some(column => (hour[column].at(-1) ?? 0) > above);
    return { ...period, isOngoing, spans: spansOf(times.filter((_, index) => all.some(column => (column[index] ?? 0) > above)), step) };
  });
  const bands = periods.flatMap(({ tone, isEvent, spans }): Band[] => tone ? spans.map(([from, to]) => ({ from, to, tone, isEvent })) : []);
  const latest = hour.start + (hour.due.length - 1) * hour.step_seconds * 1000;
  const clock = (at: number): string => moment(at).slice(11, 19);
  return <>
    <ul class="row periods">{periods.map(({ label, tone, isEvent, isOngoing, spans }) => {
      const [from, to] = spans.at(-1) ?? [];
      return from != null && to != null && <li key={label} class={tone}>
        {tone && <i class={isEvent ? 'swatch event' : 'swatch'} />}<b>{label}</b>
        {isEvent ? ` at ${clock(from)}` : ` ${from === start ? 'before' : 'from'} ${clock(from)} until ${isOngoing ? 'now' : clock(Math.min(to, latest))}`}
        {spans.length > 1 && <span class="soft">, and {count(spans.length - 1)} earlier</span>}
      </li>;
    })}</ul>
    <div class="charts">{Object.entries(CHARTS).map(([title, lines]) =>
      <Chart key={title} title={title} times={times} bands={bands} lines={lines.map(line => ({ ...line, ...returns && line.column === 'succeeded' && RETURNED, values: values(line.column) }))} />)}</div>
    <small>All workers, in steps of {span(series.step_seconds)}. Times are UTC. A gap means that nothing was measured.</small>
  </>;
}

/** Joins adjacent steps. The end of a span is exclusive. */
function spansOf(times: number[], step: number): [number, number][] {
  const spans: [number, number][] = [];
  for (const time of times) {
    const last = spans.at(-1);
    if (last?.[1] === time) last[1] += step;
    else spans.push([time, time + step]);
  }
  return spans;
}
