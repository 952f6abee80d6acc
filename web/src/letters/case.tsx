/** One case: its dead letter, its timeline and the changes that it allows. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { type Schemas, hasCode, post } from '../api';
import { Button, Form, TicketField } from '../form';
import { plural } from '../format';
import { type Place, type Query, lettersAddress } from '../route';
import { useRole } from '../session';
import { TaskStatus, describeOutcomes, useLoad } from '../task';
import { Bytes, Facts, Ownership, Prose, Timeline } from '../ui';
import { CloseFields, LeaseField, changeCases } from './change';
import { StateBadge, reasonOf } from './table';

type Visibility = Pick<Schemas['ShowRequest'], 'values' | 'unmask'>;

export function Case({ pipeline, query }: Place): VNode {
  const [visibility, setVisibility] = useState<Visibility>({});
  const [asksLater, setAsksLater] = useState(false);
  const load = (wanted: Visibility) => post(pipeline, 'dead-letters/show', { case: query.id ?? '', ...wanted });
  const [found, task, setFound] = useLoad(() => load({}));
  const may = useRole();
  const status = <TaskStatus task={task} replies={[found]} />;
  if (!found) return <>{status}</>;

  const { case: id, letter } = found;
  const state = letter?.state ?? /^[a-z-]*/.exec(found.state)?.[0] ?? '';
  const change = (fields: Query, verb: string): void => task.run(async () => {
    const request = { 'filter': { cases: [id] }, 'claim-version': found.claim_version, 'ticket': fields.ticket, 'yes': true };
    const reply = await changeCases(pipeline, verb, fields, request).catch(error => {
      if (hasCode(error, 'later-versions-wait')) setAsksLater(true);
      throw error;
    // The case may have changed even if this request was refused.
    }).finally(() => load(visibility).then(setFound));
    if ('responses' in reply) return describeOutcomes(reply, `Done: ${reply.responses[0]?.words || verb}`);
  });
  const reveal = (label: string, wanted: Visibility): VNode => <button onClick={() => task.run(async () => {
    setFound(await load(wanted));
    setVisibility(wanted);
  })}>{label}</button>;
  const button = (label: string): VNode => <Button label={label} value={label.toLowerCase()} task={task} />;
  const isUnfinished = ['open', 'claimed', 'evidence-lost'].includes(state);
  const headers = (isOwn: boolean) => letter?.headers.filter(([name]) => name.startsWith('redrive-') === isOwn) ?? [];
  return <>
    {status}
    <div class="row"><h3>{id}</h3><StateBadge state={state} />{found.state !== state && <span><Prose text={found.state} /></span>}</div>
    <Ownership owner={found.team} runbook={found.runbook} />
    {may('operator') && state !== 'recovered' && state !== 'returned' && <Form onSubmit={change}>
      <div class="fields"><TicketField />{isUnfinished && <><LeaseField /><CloseFields asksLater={asksLater} /></>}</div>
      <div class="row">
        {/* Enter in a field presses the first button, unless that is disabled. Here it must do nothing. */}
        <button disabled hidden />
        {isUnfinished ? <>{button('Claim')}{state === 'claimed' && button('Release')}{button('Close')}</> : button('Reopen')}
        {['open', 'claimed'].includes(state) && <a href={lettersAddress(pipeline, 'replay', { cases: id })}>Replay it</a>}
      </div>
    </Form>}
    {!letter ? <p class="soft">Retention has deleted its dead letter.</p> : <>
      <LetterFacts pipeline={pipeline} details={found} letter={letter} />
      <div class="row">{!may('operator') ? <small>Values require the operator role.</small> : <>
        {visibility.values || visibility.unmask ? reveal('Hide values', {}) : reveal('Show values', { values: true })}
        {may('admin') && visibility.values && <>{reveal('Unmask', { unmask: true })}<small>Unmasking is recorded in the audit log.</small></>}
      </>}</div>
      {headers(false).length > 0 && <><h3>Headers</h3><Headers headers={headers(false)} /></>}
    </>}
    <h3>Timeline</h3>
    <Timeline entries={found.timeline} />
    {headers(true).length > 0 && <details><summary class="flush">redrive headers</summary><Headers headers={headers(true)} /></details>}
  </>;
}

const Headers = ({ headers }: Pick<Schemas['DeadLetter'], 'headers'>): VNode =>
  <Facts rows={headers.map(([name, value]) => [name || '""', <Bytes view={value} />])} />;

function LetterFacts({ pipeline, details, letter }: { pipeline: string; details: Schemas['CaseDetails']; letter: Schemas['DeadLetter'] }): VNode {
  const { applied_version: applied, attempted_version: attempted } = details;
  const superseded = attempted != null && letter.version != null && attempted > letter.version ? `; ${attempted} was attempted, so older versions are stale` : '';
  return <Facts rows={[
    ['Failure', `${letter.class} ${reasonOf(letter)}, after ${plural(letter.attempts, 'attempt')}`],
    ['Detail', letter.detail && <code>{letter.detail}</code>],
    ['Event id', letter.event_id],
    ['Operation id', letter.operation_id],
    ['Version', letter.version != null && `${letter.version}; applied version: ${applied ?? 'none'}${superseded}`],
    ['Schema id', letter.schema_id],
    ['Replayed', letter.replays > 0 && plural(letter.replays, 'time')],
    ['Replay', letter.replay_id && <a href={lettersAddress(pipeline, 'job', { id: letter.replay_id })}>{letter.replay_id}</a>],
    ['Location', letter.place],
    ['Key', <Bytes view={letter.decoded_key ?? letter.key} />],
    ['Value', letter.payload_ref ? `only in the source, at ${letter.payload_ref}` : <Bytes view={letter.decoded_value ?? letter.value} />],
    ['Not decoded', letter.not_decoded],
  ]} />;
}
