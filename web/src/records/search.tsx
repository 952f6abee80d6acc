/** Finds records by key or id, and shows what happened to each. */

import type { VNode } from 'preact';
import { type Schemas, scan } from '../api';
import { Button, Field, Form } from '../form';
import { count, moment, plural, sum } from '../format';
import { type Place, lettersAddress, navigate, recordsAddress, without } from '../route';
import { TaskStatus, useLoad } from '../task';
import { Message, Prose, Timeline, type Tone } from '../ui';

const ALL = 'all retained';
const DEFAULT_SINCE = '24h';
const ROWS = 20;

const TONES: Record<Schemas['Verdict'], Tone> = {
  'not-yet-handled': 'calm', 'waiting': 'calm', 'held': 'warn', 'succeeded': 'good', 'returned': 'calm', 'dropped': 'calm', 'dead': 'bad', 'unknown': 'warn',
};

export const OriginLink = ({ pipeline, origin }: { pipeline: string; origin: string }): VNode =>
  <a href={recordsAddress(pipeline, 'search', { origin })}>{origin}</a>;

export function Search({ pipeline, query }: Place): VNode {
  const { text, origin, source_topic, since = DEFAULT_SINCE } = query;
  const rows = Number(query.rows ?? ROWS);
  const [trace, task] = useLoad(control => scan(pipeline, 'search', { text, origin, source_topic, rows, since: since === ALL ? null : since }, control));
  const wider = recordsAddress(pipeline, 'search', { ...query, since: ALL });
  return <>
    <Form onSubmit={fields => navigate(recordsAddress(pipeline, 'search', { ...without(query, 'source_topic'), ...fields }))}>
      <div class="fields">
        <Field name="since" kind={['Written in the last', ['1h', DEFAULT_SINCE, '7d', ALL]]} value={since} />
        <Field name="rows" kind={['Show the newest', [`${ROWS}`, '100', '500']]} value={`${rows}`} />
        <Field name="source_topic" kind={['Source topic', 'db.public.*']} value={source_topic} />
        <div><Button label="Search again" /></div>
      </div>
    </Form>
    <TaskStatus task={task} replies={[trace]} />
    {trace && <>
      <Coverage coverage={trace.coverage} />
      <p>
        <b>{trace.records.length ? plural(trace.records.length, 'record') : 'No record'}</b> found for <code>{text ?? origin}</code>
        {trace.records.length > 1 && ', the newest first'}. {trace.has_older && 'Older records also match.'}
        {!trace.records.length && since !== ALL && <a href={wider}>Search all retained records</a>}
      </p>
      {[...trace.records].reverse().map(record => <TracedRecord pipeline={pipeline} record={record} />)}
    </>}
  </>;
}

function Coverage({ coverage: { since, until, topics } }: { coverage: Schemas['Coverage'] }): VNode {
  return <>
    {topics.map(({ topic, error }) => error && <Message tone="warn" text={`Cannot read \`${topic}\` to its end: ${error}`} />)}
    <details>
      <summary class="flush soft">
        Searched {count(sum(topics, topic => topic.read))} offsets of {plural(topics.length, 'topic')},
        from {since == null ? 'the oldest retained record' : moment(since)} to {moment(until)}
      </summary>
      <ul>{topics.map(({ topic, read }) => <li><code>{topic}</code>: {plural(read, 'offset')}</li>)}</ul>
    </details>
  </>;
}

export function TracedRecord({ pipeline, record: { origin, timeline, verdict, detail } }: { pipeline: string; record: Schemas['TracedRecord'] }): VNode {
  const next = !origin ? null
    : verdict === 'dead' ? <a href={lettersAddress(pipeline, 'list', { origin, state: 'any' })}>Open the dead letter</a>
      : verdict === 'waiting' ? <a href={recordsAddress(pipeline, 'waiting', { origin })}>Open the waiting record</a>
        : verdict === 'held' && <a href={recordsAddress(pipeline, 'keys')}>Open the held keys</a>;
  return <article class="spaced">
    <h3>{origin ?? 'A record of which only the output is left'}</h3>
    <Timeline entries={timeline} />
    <p class={`told ${TONES[verdict]}`}><b class="toned">Verdict: <Prose text={detail} /></b> {next}</p>
  </article>;
}
