/** The dead letter cases of a pipeline by state. */

import type { VNode } from 'preact';
import type { PipelineLag, Schemas } from '../api';
import { span, when } from '../format';
import { UNFINISHED } from '../letters/filter';
import { lettersAddress } from '../route';
import { ADMIN_PORT, adminPort } from '../session';
import { Figure, Ownership, Prose } from '../ui';
import { useLinks } from './links';

/** The alert fires this long before retention deletes a dead letter. */
const EVIDENCE_SECONDS = 48 * 3600;

const WORDS: Record<string, string> = { 'wont-fix': 'will not be fixed', 'evidence-lost': 'with a deleted dead letter' };

export function Cases({ p }: { p: PipelineLag }): VNode {
  return <div class="part">
    <h2>Dead letter cases</h2>
    {p.cases ? <States pipeline={p.pipeline} cases={p.cases} /> : <p class="soft">Not known until every task has reported a heartbeat.</p>}
    {ADMIN_PORT !== 'this' && <small><AdminPortHint pipeline={p.pipeline} /></small>}
  </div>;
}

function States({ pipeline, cases }: { pipeline: string; cases: Schemas['Cases'] }): VNode {
  const { states, oldest_seconds: oldest, evidence_expires_seconds: left, owner, runbook } = cases;
  const { letters } = useLinks(pipeline);
  const shown = [...new Set([...UNFINISHED, 'recovered', 'returned', ...Object.keys(states)])].filter(state => states[state] || state === 'open');
  const expiry = `Retention may delete the dead letter of a case ${when(left)}.`;
  return <>
    <ul class="row cases">{shown.map(state => <li key={state} class={state === 'evidence-lost' ? 'bad toned' : ''}>
      <Figure n={states[state] ?? 0} word={WORDS[state] ?? state} href={letters('list', { state })} />
      {oldest[state] != null && <span class="soft">, the oldest {span(oldest[state])}</span>}
    </li>)}</ul>
    {left != null && (left < EVIDENCE_SECONDS ? <p class="bad toned">▲ {expiry}</p> : <small>{expiry}</small>)}
    <Ownership owner={owner} runbook={runbook} />
  </>;
}

/** A link to the dead letters on the admin port, or how to reach that port. */
function AdminPortHint({ pipeline }: { pipeline: string }): VNode {
  const [admin, command] = [adminPort(), `\`redrive dlq groups ${pipeline}\` shows them in a terminal.`];
  if (!admin) return <Prose text={`This process does not serve the dead letter page: set \`http.admin-listen\` to a free address. ${command}`} />;
  const forward = `forward port ${admin.port} with \`kubectl port-forward\` or \`ssh -L\``;
  if (!admin.url) return <Prose text={`The dead letter page listens at \`${ADMIN_PORT}\` on the worker's machine: ${forward}. ${command}`} />;
  return <><a href={admin.url + lettersAddress(pipeline, 'groups')}>Open the dead letter page</a><Prose text={`. If it does not open, ${forward}. ${command}`} /></>;
}
