/** The frame of the console: the header, the navigation, and the view that the address selects. */

import type { ComponentChildren, VNode } from 'preact';
import { useErrorBoundary, useLayoutEffect } from 'preact/hooks';
import type { PipelineLag } from './api';
import { moment, most, plural } from './format';
import { LettersSection } from './letters/section';
import { type Live, useLive } from './live';
import { SearchBox } from './records/search';
import { RecordsSection } from './records/section';
import { type Route, lettersAddress, recordsAddress, statusAddress, useRoute } from './route';
import { ADMIN_PORT, SessionContext, SignIn, adminPort, signOut, useLogin } from './session';
import { shownState } from './status/conditions';
import { Overview } from './status/overview';
import { Pipeline } from './status/pipeline';
import { Message, Prose, Tab } from './ui';

export function App(): VNode {
  const [route, login] = [useRoute(), useLogin()];
  const { session } = login;
  const isLocked = ADMIN_PORT === 'this' && !session;
  const live = useLive(!isLocked);
  const { lag, failure, stale } = live;
  const names = session?.pipelines ?? lag?.pipelines.map(p => p.pipeline) ?? [];
  const pipeline = names.find(name => name === route.pipeline) ?? (names.length === 1 ? names[0] : undefined);
  const notice = failure ?? (stale.length ? ['Stale data', `The server has sent no updates for ${stale.join(', ')}.`] : null);
  const title = [notice?.[0] ?? lag?.pipelines.map(shownState)[0], lag?.app, 'redrive'].filter(Boolean).join(' · ');
  useLayoutEffect(() => { document.title = title; }, [title]);
  const adminUrl = adminPort()?.url;

  return <SessionContext.Provider value={session}>
    <header class="row">
      <h1><span class="soft">{lag ? 'redrive / ' : 'redrive'}</span>{lag?.app}</h1>
      <div class="row tabs">
        {(session || names.length > 1) && <Tab label="Pipelines" href="#" isHere={!pipeline} />}
        {session && <span class="soft">{session.name}, {session.role}</span>}
        {session?.tokens && <button onClick={signOut}>Sign out</button>}
        {adminUrl && <a href={adminUrl + (pipeline ? statusAddress(pipeline) : '')}>Search and actions</a>}
      </div>
      <Headline pipelines={lag?.pipelines} isLive={!notice} />
      <small id="connection">{notice ? '○ Not live' : !lag ? '○ Connecting'
        : <><span class="good toned">● Live</span> {moment(most(lag.pipelines, p => p.at)).slice(11)}</>}</small>
    </header>
    {session && pipeline && <Sections pipeline={pipeline} route={route} />}
    <main>
      <div id="notice" role="alert">{notice && <p>
        <b>{notice[0]}. </b>{notice[1]} {lag && 'The data shown may be out of date. '}<Prose text="`redrive lag` asks the brokers directly." />
      </p>}</div>
      <Boundary key={route.visit}>{isLocked ? <SignIn login={login} />
        : session && pipeline && route.section === 'letters' ? <LettersSection pipeline={pipeline} route={route} />
          : session && pipeline && route.section === 'records' ? <RecordsSection pipeline={pipeline} route={route} />
            : <Status live={live} pipeline={pipeline} />}</Boundary>
    </main>
    <footer><small>
      <Prose text="≤ marks a count of offsets, which can include transaction markers. Commands take `-f` with your topology file. " />
      <a href="lag">JSON</a> · {ADMIN_PORT === 'this' ? <a href="api/v1/openapi.json">API</a> : <a href="metrics">Metrics</a>} · <a href="licenses.txt">Licenses</a>
    </small></footer>
  </SessionContext.Provider>;
}

function Headline({ pipelines, isLive }: { pipelines?: PipelineLag[]; isLive: boolean }): VNode {
  const needy = pipelines?.filter(p => p.needs_attention).length;
  const warned = pipelines?.filter(p => p.warnings.length).length;
  const text = needy ? `${plural(needy, 'pipeline')} need${needy === 1 ? 's' : ''} attention`
    : pipelines && isLive && (warned ? `${plural(warned, 'pipeline')} with a warning` : 'No pipeline needs attention');
  return <p id="headline" role="status" class={needy ? 'bad toned' : warned ? 'warn toned' : 'soft'}>{text}</p>;
}

function Sections({ pipeline, route: { visit, section, view, query } }: { pipeline: string; route: Route }): VNode {
  const records = (label: string, name: string): VNode =>
    <Tab label={label} href={recordsAddress(pipeline, name)} isHere={section === 'records' && view === name} />;
  return <nav class="sections row tabs" aria-label={`Sections of ${pipeline}`}>
    <Tab label="Status" href={statusAddress(pipeline)} isHere={section === 'status'} />
    {records('Due', 'due')}{records('Waiting', 'waiting')}{records('Held keys', 'keys')}
    <Tab label="Dead letters" href={lettersAddress(pipeline, 'list')} isHere={section === 'letters'} />
    <SearchBox key={visit} pipeline={pipeline} query={view === 'search' ? query : {}} />
  </nav>;
}

function Status({ live: { lag, failure, stale }, pipeline }: { live: Live; pipeline?: string }): VNode | null {
  if (!lag) return failure ? null : <p class="card part">Waiting for data from the brokers.</p>;
  const isOutdated = (p: PipelineLag): boolean => failure != null || stale.includes(p.pipeline);
  const shown = lag.pipelines.find(p => p.pipeline === pipeline);
  return shown ? <Pipeline key={pipeline} p={shown} isOutdated={isOutdated(shown)} /> : <Overview pipelines={lag.pipelines} isOutdated={isOutdated} />;
}

/** Shows a message instead of a view that cannot be rendered. */
function Boundary({ children }: { children: ComponentChildren }): VNode {
  const [error] = useErrorBoundary(reportError);
  return error ? <Message tone="bad" text="Unreadable data" hint="The server may be running a different version: reload the page." /> : <>{children}</>;
}
