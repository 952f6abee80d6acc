/** What is due, waiting, stuck and at risk. */

import type { VNode } from 'preact';
import type { PipelineLag, Schemas } from '../api';
import { count, most, plural, span, sum, when } from '../format';
import { CountLink, type Tone, atMost } from '../ui';
import { holds, openBreakers, waitingIn, warns } from './conditions';
import { useLinks } from './links';

/** A value, a note and a tone. */
type Answer = [string, string, (Tone | 'quiet')?];
type Total = Schemas['LagNumbers'];

const UNKNOWN: Answer = ['Not known', 'no data from the brokers'];

export function Answers({ p }: { p: PipelineLag }): VNode {
  const { total } = p;
  const { records } = useLinks(p.pipeline);
  const answer = (name: string, [value, note, tone]: Answer, swatch?: string, href?: string | false): VNode => <div>
    <dt>{swatch && <i class={`swatch ${swatch}`} />}{name}</dt>
    <dd class={tone}><b class="toned"><CountLink href={href}>{value}</CountLink></b><small>{note}</small></dd>
  </div>;
  return <dl class="answers">
    {answer('Due', total ? due(p, total) : UNKNOWN, 'solid', Boolean(total?.due) && records(dueRetries(p) === total?.due ? 'waiting' : 'due'))}
    {answer('Waiting', total ? waiting(p, total) : UNKNOWN, 'hatched', Boolean(total?.waiting || p.jobs?.in_progress) && records('waiting'))}
    {answer('Stuck', stuck(p))}
    {answer('At risk', total ? risk(p, total) : UNKNOWN)}
  </dl>;
}

const dueRetries = (p: PipelineLag): number => sum(p.lanes, lane => lane.delay_seconds == null ? 0 : lane.due);

function due(p: PipelineLag, { due, due_lag_seconds: late }: Total): Answer {
  const note = !due ? 'nothing is late' : late == null ? 'age unknown' : `the oldest for ${span(late)}`;
  return [atMost(due), p.jobs?.awaiting_slot ? `${note}; waits for max-open` : note, holds(p, 'BEHIND') ? 'warn' : undefined];
}

function waiting(p: PipelineLag, { next_due_seconds: next }: Total): Answer {
  const { n, text } = waitingIn(p.lanes);
  if (p.jobs?.in_progress) return n ? [text, `and ${count(p.jobs.in_progress)} in progress`] : [`${count(p.jobs.in_progress)} in progress`, 'no retries are waiting'];
  return [text, !n ? dueRetries(p) ? 'all retries are due' : 'no retries are waiting' : next == null ? 'not late' : `not late; the next is due ${when(next)}`];
}

function stuck(p: PipelineLag): Answer {
  const tasks = (groups: { tasks: number[] }[]): string => {
    const { size } = new Set(groups.flatMap(group => group.tasks));
    return size ? plural(size, 'task') : 'A worker';
  };
  const open = openBreakers(p);
  if (holds(p, 'STOPPED')) return ['Everything', 'no worker is alive', 'bad'];
  if (holds(p, 'BLOCKED')) return [tasks(p.blocked), `blocked: ${[...new Set(p.blocked.map(blocked => blocked.by))].join(', ')}`, 'bad'];
  if (holds(p, 'LSO_STUCK')) return [`for ${span(p.total?.pinned_seconds)}`, `${count(p.total?.uncommitted ?? 0)} behind an open transaction`, 'bad'];
  if (holds(p, 'PAUSED')) {
    const by = [open.length && 'circuit breaker open', p.paused.length && 'paused by an operator'].filter(Boolean).join(', and ');
    return [tasks([...open, ...p.paused]), by, open.length ? 'bad' : 'warn'];
  }
  if (warns(p, 'CALLS_HUNG')) {
    return [tasks(p.workers.filter(worker => worker.hung?.all_slots)), 'hung calls take all slots', holds(p, 'STALLED') ? 'bad' : 'warn'];
  }
  if (holds(p, 'STALLED')) return [`for ${span(p.total?.stalled_seconds)}`, 'records are due, without a commit', 'bad'];
  if (!p.total || holds(p, 'UNKNOWN')) return ['Not known', 'no data from brokers or workers'];
  if (warns(p, 'KEY_BLOCKED')) return [`for ${span(most(p.held, held => held.blocked_seconds))}`, 'a key is blocked', 'warn'];
  return ['Nothing', 'not blocked, paused or stalled', 'quiet'];
}

function risk(p: PipelineLag, total: Total): Answer {
  const { due, waiting, uncommitted, expires_in_seconds: left } = total;
  const lost = total.lost + sum(p.losses, loss => loss.records);
  if (holds(p, 'LOST')) return [lost ? `${atMost(lost)} lost` : 'Records lost', 'deleted before they were read', 'bad'];
  if (due + waiting + uncommitted === 0) return ['Nothing', 'no unread records', 'quiet'];
  if (left == null && holds(p, 'RETENTION_RISK')) return ['The backlog', 'it grows, and retention may delete it', 'bad'];
  if (left == null && p.state === 'OK' && total.due_lag_seconds === 0) return ['Nothing', 'records are consumed as they arrive', 'quiet'];
  if (left == null) return ['Not known', 'expiry time unknown', 'quiet'];
  if (left <= 0) return ['Now', 'retention may delete unread records', 'bad'];
  if (holds(p, 'RETENTION_RISK')) return [when(left), 'retention may delete unread records', 'bad'];
  return [p.needs_attention || holds(p, 'PAUSED') || holds(p, 'BEHIND') ? 'Not yet' : 'Nothing', `the oldest expires ${when(left)}`, 'quiet'];
}
