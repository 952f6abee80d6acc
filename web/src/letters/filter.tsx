/** The filter of the dead letter views: its fields, and the request that they become. */

import type { VNode } from 'preact';
import type { Schemas } from '../api';
import { Button, Field, type FieldKind, Form } from '../form';
import { type Place, type Query, lettersAddress, navigate, without } from '../route';

/** A case has not ended in these states. */
export const UNFINISHED = ['open', 'claimed', 'replaying', 'evidence-lost'];
export const CLOSED = ['wont-fix', 'compensated', 'duplicate', 'stale', 'cancelled', 'failed'];

export const TERMS: Record<string, FieldKind> = {
  'state': ['State', ['awaiting', ...UNFINISHED, 'recovered', 'returned', 'closed', ...CLOSED, 'any']],
  'class': ['Class', ['', 'permanent', 'transient', 'throttled', 'unknown', 'poison']],
  'reason': ['Reason', 'http-422'], 'since': ['Since', '2h'], 'key': ['Key', ''], 'detail-matches': ['Detail matches', 'timeout'],
  'source-topic': ['Source topic', 'db.public.*'],
  'tenant': ['Tenant', ''], 'until': ['Until', '30m'], 'origin': ['Origin', 'topic/3/10-20'], 'event-id': ['Event id', ''], 'operation-id': ['Operation id', ''],
  'header': ['Header', 'name=value'], 'attempts': ['Attempts', '3-'], 'version': ['Version', ''], 'schema-id': ['Schema id', ''],
  'owner': ['Claimed by', ''], 'replayed-by': ['Replay id', ''], 'cases': ['Cases', 'topic/3/17#1'], 'group': ['Group', ''],
};
/** The number of terms that are shown before "More filters". */
const COMMON_TERMS = 6;

/** These hold several ids, separated by spaces. */
const LISTS = ['cases', 'group'];
const NUMERIC = ['version', 'schema-id', 'canary', 'stop-after-failures', 'limit'];

/** The `known` fields with the types of the API. Text that is no number is sent as it is, and the server rejects it. */
export function typed(fields: Query, known: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(fields).filter(([name]) => Object.hasOwn(known, name)).map(([name, text]) =>
    [name, LISTS.includes(name) ? text.trim().split(/\s+/) : name === 'header' ? [text]
      : NUMERIC.includes(name) && /^-?\d{1,15}$/.test(text) ? Number(text) : text]));
}

export const filterOf = (query: Query): Schemas['Filter'] => typed(query, TERMS);

export function FilterForm({ pipeline, view, query }: Place & { view: string }): VNode {
  const terms = Object.entries(TERMS).filter(([name]) => name !== 'group');
  const defaultState = query.cases || query['replayed-by'] ? 'any' : '';
  const fields = terms.map(([name, kind]) => <Field name={name} kind={kind} value={query[name] ?? (name === 'state' ? defaultState : '')} />);
  return <Form class="" onSubmit={fields => navigate(lettersAddress(pipeline, view, fields))}>
    <div class="part">
      <div class="fields">{fields.slice(0, COMMON_TERMS)}<div><Button label="Find" isMain /></div></div>
      {query.group && <p>
        <input type="hidden" name="group" value={query.group} />
        Only the group <code>{query.group}</code>. <a href={lettersAddress(pipeline, view, without(query, 'group'))}>Show all groups</a>
      </p>}
    </div>
    <details open={terms.slice(COMMON_TERMS).some(([name]) => name in query)}>
      <summary>More filters</summary><div class="fields">{fields.slice(COMMON_TERMS)}</div>
    </details>
  </Form>;
}
