/** The page of one pipeline. */

import type { ComponentChildren, VNode } from 'preact';
import { useRef, useState } from 'preact/hooks';
import { type PipelineLag, type Schemas, get } from '../api';
import { count, moment, most, span, taskList } from '../format';
import { recordsAddress } from '../route';
import { useRole } from '../session';
import { usePolling } from '../task';
import { Prose, ROWS } from '../ui';
import { Answers } from './answers';
import { Badge } from './badge';
import { Cases } from './cases';
import { type Condition, conditions, holds, look, openBreakers } from './conditions';
import { Flow } from './flow';
import { History } from './history';
import { Panels } from './panels';
import { LanesTable, PartitionsTable, SourcesTable, WorkersTable } from './tables';
import { Tenants } from './tenants';

const FAILURE_POLL_MS = 2000;
const COPIED_MS = 2000;

export function Pipeline({ p, isOutdated }: { p: PipelineLag; isOutdated: boolean }): VNode {
  const [first, ...further] = conditions(p);
  const may = useRole();
  return <section class={`card ${isOutdated ? 'outdated' : ''}`} aria-label={p.pipeline}>
    {first && <Finding condition={first} next={p.next}>
      <h2>{p.pipeline}</h2><Badge state={first.state} />
      {p.needs_attention && <b class="toned">needs attention</b>}{isOutdated && <b>as of {moment(p.at)}</b>}
    </Finding>}
    {further.map((other, index) => <Finding key={`${other.state} ${index}`} condition={other} next={other.needs_person && other.next !== p.next && other.next}>
      <span class="soft">also</span><Badge state={other.state} />
    </Finding>)}
    {p.failure && <RecentFailure pipeline={p.pipeline} failure={p.failure} />}
    {may('operator') && <Actions p={p} />}
    <Answers p={p} />
    <Troubles p={p} />
    {p.tenants && p.tenants.top.length > 0 && <Tenants pipeline={p.pipeline} tenants={p.tenants} />}
    <History pipeline={p.pipeline} returns={!!p.return_to} />
    {p.total && <>
      <Flow p={p} /><Cases p={p} /><Panels p={p} total={p.total} />
      {p.sources && <SourcesTable p={p} sources={p.sources} />}<PartitionsTable p={p} /><LanesTable p={p} total={p.total} />
    </>}
    {p.workers.length > 0 && <WorkersTable p={p} />}
  </section>;
}

function Finding({ condition, next, children }: { condition: Condition; next: string | false; children: ComponentChildren }): VNode {
  return <div class={`finding ${look(condition.state)[0]}`}>
    <div><div class="row">{children}</div><p class="reason"><Prose text={condition.reason} /></p></div>
    {next && <NextCommand command={next} />}
  </div>;
}

function NextCommand({ command }: { command: string }): VNode {
  const [isCopied, setCopied] = useState(false);
  const code = useRef<HTMLElement>(null);
  const copy = (): void => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    // `navigator.clipboard` is not available over plain HTTP, which is how a worker is reached.
    setCopied(document.execCommand('copy'));
    setTimeout(() => setCopied(false), COPIED_MS);
  };
  return <div class="next">
    <small>Next</small>
    <code ref={code}>{command.split(/( )/).map(word => word === ' ' ? word : <span>{word}</span>)}</code>
    <button onClick={copy} aria-live="polite">{isCopied ? 'Copied' : 'Copy'}<span class="unseen"> {command}</span></button>
  </div>;
}

/** The lag report lacks the handler's text, so a signed-in user fetches it separately. */
function RecentFailure({ pipeline, failure }: { pipeline: string; failure: Schemas['RecentFailure'] }): VNode {
  const { summary, hint, count: times, age_seconds: age } = failure;
  const [detailed, setDetailed] = useState<Schemas['RecentFailure'] | null>();
  const isSignedIn = useRole()('viewer');
  usePolling(FAILURE_POLL_MS, () => isSignedIn && get(pipeline, 'failure').then(reply => setDetailed(reply.failure), () => setDetailed(null)), true);
  return <div class="part failure">
    <p>
      <span class="soft">Most frequent recent failure: </span><b>{summary}</b>
      <span class="soft"> · {times === 1 ? 'once,' : `${count(times)} times, last`} {span(Math.max(age, 1))} ago</span>
    </p>
    {detailed?.summary === summary && detailed.detail && <p><code>{detailed.detail}</code>{detailed.url && <small>from {detailed.url}</small>}</p>}
    {hint && <p><Prose text={`${hint.charAt(0).toUpperCase()}${hint.slice(1)}.`} /></p>}
  </div>;
}

/** Each link opens a preview. */
function Actions({ p }: { p: PipelineLag }): VNode {
  const link = (label: string, view: string): VNode => <a href={recordsAddress(p.pipeline, view)}>{label}</a>;
  const paused = p.paused.flatMap(group => group.tasks).length;
  return <div class="part row actions">
    {(paused === 0 || paused < p.tasks) && link('Pause', 'pause')}
    {(paused > 0 || openBreakers(p).length > 0) && link('Resume', 'resume')}
    {Boolean(p.total?.waiting) && link('Retry all now', 'expedite')}
    {p.losses.length > 0 && link('Acknowledge the loss', 'acknowledge')}
    {link('Resend a time range', 'resend')}
  </div>;
}

function Troubles({ p }: { p: PipelineLag }): VNode | null {
  const line = (what: string, tasks: number[], ...more: (string | number | null | undefined)[]): VNode | false => tasks.length > 0
    && <li><b>{what}</b> · task{tasks.length > 1 ? 's' : ''} {taskList(tasks)}{more.filter(Boolean).map(text => <Prose text={` · ${text}`} />)}</li>;
  const lines = [
    line('Lost', p.losses.map(loss => loss.partition), `last at ${moment(most(p.losses, loss => loss.at))}`),
    ...(holds(p, 'BLOCKED') ? p.blocked : []).map(({ tasks, why }) => line('Blocked', tasks, why)),
    ...p.paused.map(({ tasks, by, at, ticket }) => line('Paused', tasks, by && `by ${by}`, at && `since ${moment(at)}`, ticket && `ticket ${ticket}`)),
    line('Restoring', p.restoring),
    line('Isolating', p.on_trial, 'records are handled one at a time, to find a poison pill that crashes the process'),
  ].filter(Boolean);
  return lines.length === 0 ? null : <ul class="part">
    {lines.slice(0, ROWS)}
    {lines.length > ROWS && <li><Prose text={`and ${count(lines.length - ROWS)} more: \`redrive status ${p.pipeline}\``} /></li>}
  </ul>;
}
