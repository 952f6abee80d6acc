/** The records that are due in the source, and those that wait in retry tiers. */

import type { VNode } from 'preact';
import { type Schemas, post, scan } from '../api';
import { Button, Field, type FieldKind, Form } from '../form';
import { count, counts, moment, plural } from '../format';
import { filterOf } from '../letters/filter';
import { type Place, type Query, navigate, recordsAddress } from '../route';
import { useSelection } from '../selection';
import { useRole } from '../session';
import { TaskStatus, useLoad } from '../task';
import { Bytes, Facts, Figure, Grid, LONGEST_KEY, Message, Wraps } from '../ui';
import { Confirmation } from './confirmation';
import { OriginLink } from './search';

const TERMS: Record<string, FieldKind> = {
  'lane': ['Tier', 'retry.10m or deferred'], 'reason': ['Reason', 'http-503'], 'key': ['Key', ''], 'tenant': ['Tenant', ''], 'origin': ['Origin', 'topic/3/17'], 'detail-matches': ['Detail matches', 'timeout'],
  'source-topic': ['Source topic', 'db.public.*'],
};

const Key = ({ view }: { view?: Schemas['BytesView'] | null }): VNode => <Wraps><Bytes view={view} longest={LONGEST_KEY} /></Wraps>;

/** Deferred source records are cancelled only if their lane is selected. */
const Unselected = ({ pipeline, query, n }: Place & { n: number }): VNode | null => n > 0 ? <p>
  This leaves out {plural(n, 'deferred source record')}.{' '}
  <a href={recordsAddress(pipeline, 'waiting', { ...query, lane: 'deferred' })}>Select the deferred records</a>
</p> : null;

export function Due({ pipeline }: Place): VNode {
  const [found, task] = useLoad(control => scan(pipeline, 'due/list', {}, control));
  return <>
    <TaskStatus task={task} replies={[found]} />
    {found && <p>
      {found.records.length ? 'These are the first source records without an outcome.' : 'No source record is due.'}
      {' '}Retries that are due are at the top of the <a href={recordsAddress(pipeline, 'waiting')}>waiting records</a>.
    </p>}
    {found && found.records.length > 0 && <Grid title="Due source records, the oldest first" rows={found.records} columns={{
      Record: of => <OriginLink pipeline={pipeline} origin={of.origin} />, Written: of => moment(of.at), Key: of => <Key view={of.key} />,
    }} />}
  </>;
}

export function Waiting({ pipeline, query }: Place): VNode {
  const [found, task] = useLoad(control => scan(pipeline, 'waiting/list', { filter: filterOf(query), lane: query.lane }, control));
  const [selection, may] = [useSelection(), useRole()];
  const selected = selection.ids.length;
  const action = (label: string, view: string): VNode =>
    <a href={recordsAddress(pipeline, view, selected ? { cases: selection.ids.join(' ') } : query)}>{label}</a>;
  return <>
    <Form onSubmit={fields => navigate(recordsAddress(pipeline, 'waiting', fields))}>
      <div class="fields">{Object.entries(TERMS).map(([name, kind]) => <Field name={name} kind={kind} value={query[name]} />)}<div><Button label="Find" isMain /></div></div>
    </Form>
    <TaskStatus task={task} replies={[found]} />
    {found && <Unselected pipeline={pipeline} query={query} n={found.unselected_source} />}
    {found && (!found.total ? <p>{Object.keys(query).length ? 'Nothing matches.' : 'No record waits for a retry.'}</p> : <>
      <div class="row actions">
        <b>{selected ? `${count(selected)} selected` : `All ${count(found.total)} that match`}</b>
        {may('operator') && <>{action('Retry now', 'expedite')}{action('Cancel', 'cancel')}</>}
      </div>
      <Grid title="Waiting records, the earliest due time first" rows={found.records} columns={{
        Record: of => <>{selection.box(`Select ${of.origin}`, [of.record])}<OriginLink pipeline={pipeline} origin={of.origin} /></>,
        Due: of => <>{moment(of.due)}<small>{of.record}</small></>,
        Reason: of => <>{of.reason}<small>{of.reason === 'in progress' ? 'an open job, due for a poll' : `${of.class}, ${plural(of.attempts, 'attempt')}`}</small></>,
        Key: of => <Key view={of.key} />,
        Detail: of => <Wraps>{of.detail}</Wraps>,
      }} />
      {found.total > found.records.length && <small>{count(found.total - found.records.length)} more are due later.</small>}
    </>)}
  </>;
}

const describe = (query: Query): string => Object.entries(query)
  .map(([name, text]) => name === 'cases' ? plural(text.split(' ').length, 'named record') : `${name} = ${text}`).join(', ');

function Withdraw({ pipeline, query, action }: Place & { action: 'expedite' | 'cancel' }): VNode {
  const [route, selection] = [`waiting/${action}` as const, { lane: query.lane, all: true }];
  const [verb, effect, done] = action === 'expedite' ? ['Retry', 'retried now', 'Sent for a retry'] : ['Cancel', 'cancelled', 'Cancelled'];
  return <Confirmation<Schemas['WithdrawPreview']> pipeline={pipeline} role="operator"
    preview={() => post(pipeline, route, { ...selection, filter: filterOf(query) })}
    apply={({ filter }, ticket) => post(pipeline, route, { ...selection, filter, ticket, yes: true })}
    label={({ matched, limit }) => matched > 0 && `${verb} ${matched > limit ? `the first ${count(limit)}` : count(matched)}`}
    done={(applied, remaining) => `${done}: ${plural(applied, 'record')}.${remaining ? ` Repeat the action for the other ${count(remaining)}.` : ''}`}>
    {({ matched, tiers, filter, leaves_keys_blocked, unselected_source }) => <>
      <p class="large"><Figure n={matched} word={`would be ${effect}`} href={recordsAddress(pipeline, 'waiting', query)} /></p>
      <Facts rows={[
        ['Selection', describe(query) || 'all waiting records'],
        ['Waiting since before', filter.until && moment(Date.parse(filter.until))],
        ['Tiers', counts(tiers, tier => `in ${tier}`)],
      ]} />
      <Unselected pipeline={pipeline} query={query} n={unselected_source} />
      {action === 'cancel' && <p>They become dead letters whose cases are closed as cancelled. A job in progress is no longer polled, but its service is not told.</p>}
      {leaves_keys_blocked && <Message tone="warn" text="Later versions of these keys stay blocked" hint="Skip the missing versions under Held keys." />}
    </>}
  </Confirmation>;
}

export const Expedite = (place: Place): VNode => <Withdraw {...place} action="expedite" />;
export const Cancel = (place: Place): VNode => <Withdraw {...place} action="cancel" />;
