/** Who changed what, in all pipelines. */

import type { VNode } from 'preact';
import { post } from '../api';
import { Button, Field, Form } from '../form';
import { sentence } from '../format';
import { type Query, auditAddress, navigate, statusAddress } from '../route';
import { Badge } from '../status/badge';
import { Age, Grid, Prose, type Tone, Wraps } from '../ui';
import { useEachPipeline } from './each';

const RANGES = ['1h', '24h', '7d', '30d'];
const LIMIT = 200;

const ACTIONS: Record<string, string> = { ls: 'List', expedite: 'Retry now' };
const RESULTS: Record<string, [Tone, string]> = { obeyed: ['good', 'Applied'], refused: ['bad', 'Refused'] };

export function Audit({ pipelines, query: { pipeline: chosen, since = '7d' } }: { pipelines: string[]; query: Query }): VNode {
  const { replies, isComplete, status } = useEachPipeline(chosen ? [chosen] : pipelines, pipeline => post(pipeline, 'audit/list', { since, limit: LIMIT }));
  const entries = replies.flatMap(({ pipeline, reply }) => reply.entries.map(entry => ({ ...entry, pipeline }))).sort((a, b) => b.at - a.at);
  return <section class="card part spaced" aria-label="Audit log">
    <Form onSubmit={fields => navigate(auditAddress(fields))}>
      <div class="fields">
        <Field name="pipeline" kind={['Pipeline', ['', ...pipelines]]} value={chosen} />
        <Field name="since" kind={['In the last', RANGES]} value={since} />
        <div><Button label="Show" /></div>
      </div>
    </Form>
    {status}
    {isComplete && !entries.length && <p class="empty">There are no entries in the last {since}.</p>}
    {entries.length > 0 && <Grid title="Entries, the newest first" rows={entries.slice(0, LIMIT)} columns={{
      'When': of => <Age at={of.at} />, 'Who': of => of.by ?? '–', 'Action': of => <b>{ACTIONS[of.action] ?? sentence(of.action.replaceAll('-', ' '))}</b>,
      'Pipeline': of => <a href={statusAddress(of.pipeline)}>{of.pipeline}</a>, 'Subject': of => <Wraps>{of.subject ? <Prose text={of.subject} /> : <span class="soft">the pipeline</span>}</Wraps>, 'Ticket': of => of.ticket ?? '–',
      'Result': ({ result }) => {
        const [tone, text] = RESULTS[result] ?? ['calm', sentence(result)];
        return <Badge tone={tone} text={text} />;
      },
    }} />}
    {entries.length >= LIMIT && <small>These are the newest {LIMIT} entries.</small>}
  </section>;
}
