/** Replays, claims, closes or exports a selection of dead letters. */

import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { type Schemas, type Warning, hasCode, post } from '../api';
import { Button, Field, Form, TicketField } from '../form';
import { count, moment, plural, sum } from '../format';
import { type Preview, usePreview } from '../preview';
import { type Place, type Query, lettersAddress } from '../route';
import { useRole } from '../session';
import { type Task, TaskStatus, describeOutcomes, useLoad } from '../task';
import { Figure, Grid, Prose, Wraps } from '../ui';
import { CloseFields, LeaseField, changeCases } from './change';
import { TERMS, filterOf } from './filter';
import { JobForm, type JobPreview } from './replay';
import { CaseLink, LettersTable } from './table';

export const ACTIONS = {
  replay: { label: 'Replay', role: 'operator' },
  claim: { label: 'Claim', role: 'operator' },
  close: { label: 'Close', role: 'operator' },
  export: { label: 'Export', role: 'viewer' },
} as const;

export type Action = keyof typeof ACTIONS;
type ChangePreview = Schemas['ChangePreview'] & { warnings?: Warning[] };

interface FormProps {
  pipeline: string;
  selection: Schemas['Selection'];
  task: Task;
}

/** The server fixes the selection when the view opens, so dead letters that arrive later are not in it. */
export function ActionView({ pipeline, query, action }: Place & { action: Action }): VNode {
  const select = (filter: Schemas['Filter']) => post(pipeline, 'dead-letters/select', { filter });
  const [selection, task, setSelection] = useLoad(() => select(filterOf(query)));
  const [jobPreview, changePreview, may] = [usePreview<JobPreview>(), usePreview<ChangePreview>(), useRole()];
  const { label, role } = ACTIONS[action];
  if (!may(role)) return <p class="soft">{label} requires the {role} role.</p>;
  const status = <TaskStatus task={task} replies={[selection, jobPreview.value, changePreview.value]} />;
  if (!selection) return <>{status}</>;
  const props = { pipeline, selection, task };
  return <>
    {status}
    <Summary pipeline={pipeline} query={query} label={label} selection={selection}>{
      action === 'export' ? <ExportForm {...props} />
        : action === 'replay' ? <JobForm pipeline={pipeline} kind="Replay" task={task} preview={jobPreview} filter={() => selection.filter}
          hasLostHistory={selection.warnings?.some(({ kind }) => kind === 'history-lost')} />
          : <ChangeForm {...props} action={action} preview={changePreview} reload={() => select(selection.filter).then(setSelection)} />
    }</Summary>
  </>;
}

function Summary({ pipeline, query, label, selection, children }: Place & { label: string; selection: Schemas['Selection']; children: ComponentChildren }): VNode {
  const { filter, total, groups, letters } = selection;
  const terms = Object.keys(TERMS).filter(name => name in query)
    .map(name => name === 'cases' ? plural(filter.cases?.length ?? 0, 'named case') : `${name} = ${query[name]}`);
  const ofAll = (shown: number): string => shown < total ? `${count(shown)} of ${count(total)}` : `all ${count(total)}`;
  return <>
    <h3>{label}: {plural(total, 'dead letter')} selected</h3>
    <p>
      {terms.length ? <>Filter: <code>{terms.join(', ')}</code></> : <b>All dead letters that await an operator</b>}
      {filter.until && `, written before ${moment(Date.parse(filter.until))}`}. <a href={lettersAddress(pipeline, 'list', query)}>Change the selection</a>
    </p>
    {total > 0 && children}
    {groups.length > 0 && <>
      <h3>Selected, by reason and detail ({ofAll(sum(groups, group => group.count))})</h3>
      <Grid title="Selected groups" rows={groups} columns={{ 'Reason and detail': of => <Wraps>{of.name}</Wraps>, 'Count': of => count(of.count) }} />
    </>}
    {letters.length > 0 && <h3>Selected, the newest first ({ofAll(letters.length)})</h3>}
    <LettersTable title="Selected dead letters" letters={letters} name={id => <CaseLink pipeline={pipeline} id={id} />} />
  </>;
}

function ChangeForm({ pipeline, selection: { filter, total }, task, action, preview, reload }:
  FormProps & { action: 'claim' | 'close'; preview: Preview<ChangePreview>; reload: () => Promise<void> }): VNode {
  const [asksLater, setAsksLater] = useState(false);
  const { matched = 0, refused = 0, cases = [], digest } = preview.value ?? {};
  const done = action === 'claim' ? 'Claimed' : 'Closed';
  const submit = (fields: Query, step: string): void => task.run(async () => {
    if (step !== 'start') {
      return preview.load(changeCases(pipeline, action, fields, { filter }).then(reply => 'digest' in reply ? reply : undefined, error => {
        if (hasCode(error, 'later-versions-wait')) setAsksLater(true);
        throw error;
      }));
    }
    const reply = await changeCases(pipeline, action, fields, { filter, digest, ticket: fields.ticket, yes: true }).finally(() => {
      preview.discard();
      return reload();
    });
    if ('responses' in reply) return describeOutcomes(reply, `${done} ${plural(matched - refused, 'case')}.`);
  });
  return <Form onSubmit={submit} onEdit={preview.discard}>
    <div class="fields"><TicketField />{action === 'claim' ? <LeaseField /> : <CloseFields asksLater={asksLater} />}</div>
    <div><Button label="Preview" task={task} isMain={!preview.value} /></div>
    {preview.value && <div class="spaced">
      <h3>Preview: nothing is changed yet</h3>
      <p class="large"><Figure n={matched - refused} word={`of ${count(total)} would be ${done.toLowerCase()}`} /></p>
      {matched < total && <p>{count(total - matched)} are left out because of their state.</p>}
      {refused > 0 && <Grid title="Cases that would be refused" rows={cases.filter(of => of.obstacle)} columns={{
        Case: of => <CaseLink pipeline={pipeline} id={of.subject} />, Refused: of => <Wraps><Prose text={`it ${of.obstacle}`} /></Wraps>,
      }} />}
      {matched > refused && <div><Button label={`${ACTIONS[action].label} ${count(matched - refused)}`} value="start" task={task} isMain /></div>}
    </div>}
  </Form>;
}

function ExportForm({ pipeline, selection: { filter, total }, task }: FormProps): VNode {
  const may = useRole();
  const choices = ['hidden', ...may('operator') ? ['masked'] : [], ...may('admin') ? ['unmasked'] : []];
  const submit = ({ values, ticket }: Query): void => task.run(async () => {
    const visibility = values === 'unmasked' ? { unmask: true, ticket } : values === 'masked' ? { values: true } : {};
    const { ndjson, exported, partial } = await post(pipeline, 'dead-letters/export', { filter, ...visibility });
    const href = URL.createObjectURL(new Blob([ndjson], { type: 'application/x-ndjson' }));
    Object.assign(document.createElement('a'), { href, download: `${pipeline}-dead-letters.ndjson` }).click();
    URL.revokeObjectURL(href);
    const hint = partial > 0 && `Parts of ${count(partial)} are hidden or masked, so \`redrive dlq import\` does not accept them.`;
    return { tone: 'good', text: `Exported ${plural(exported, 'dead letter')}.`, hint };
  });
  return <Form onSubmit={submit}>
    <div class="fields">
      <Field name="values" kind={['Values', choices]} />{may('admin') && <TicketField />}
      <div><Button label={`Export ${count(total)}`} task={task} isMain /></div>
    </div>
    <small><Prose text="One line of JSON for each, as `redrive dlq export` writes it." />{may('admin') && ' Unmasking is recorded in the audit log.'}</small>
  </Form>;
}
