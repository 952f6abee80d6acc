/** All pipelines, the worst first. */

import type { VNode } from 'preact';
import { useLayoutEffect } from 'preact/hooks';
import type { PipelineLag } from '../api';
import { statusAddress } from '../route';
import { Figure, atMost } from '../ui';
import { Badge } from './badge';
import { heldIn, shownState, waitingIn } from './conditions';
import { useLinks } from './links';

export function Overview({ pipelines, isOutdated }: { pipelines: PipelineLag[]; isOutdated: (p: PipelineLag) => boolean }): VNode {
  // A row that is moved loses the focus.
  const focused = document.activeElement;
  useLayoutEffect(() => { if (focused instanceof HTMLElement) focused.focus({ preventScroll: true }); });
  return <ul class="card overview" aria-label="Pipelines, the worst first">
    {pipelines.map(p => <Row key={p.pipeline} p={p} isOutdated={isOutdated(p)} />)}
  </ul>;
}

function Row({ p, isOutdated }: { p: PipelineLag; isOutdated: boolean }): VNode {
  const links = useLinks(p.pipeline);
  return <li class={isOutdated ? 'outdated' : ''}>
    <span><Badge state={shownState(p)} /></span>
    <b><a href={statusAddress(p.pipeline)}>{p.pipeline}</a></b>
    {p.total && <>
      <Figure n={p.total.due} text={atMost(p.total.due)} word="due" href={links.records('due')} />
      <span>
        <Figure {...waitingIn(p.lanes)} word="waiting" href={links.records('waiting')} />
        {p.jobs && <div><Figure n={p.jobs.in_progress} word="in progress" href={links.records('waiting')} /></div>}
      </span>
      <Figure n={heldIn(p)} word="held" href={links.records('keys')} />
    </>}
    {p.cases && <Figure n={p.cases.states.open ?? 0} word="dead" href={links.letters('list', { state: 'open' })} />}
  </li>;
}
