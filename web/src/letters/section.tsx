/** The views of a pipeline's dead letters. */

import type { VNode } from 'preact';
import type { PipelineLag } from '../api';
import { PipelineContext } from '../records/party';
import { type Route, lettersAddress } from '../route';
import { Tab } from '../ui';
import { ACTIONS, type Action, ActionView } from './actions';
import { Case } from './case';
import { FilterForm } from './filter';
import { Job, Jobs } from './jobs';
import { Groups, List } from './list';

const VIEWS = new Map([['list', List], ['groups', Groups], ['case', Case], ['jobs', Jobs], ['job', Job]]);
const TABS = { list: 'List', groups: 'Groups', jobs: 'Replays' };

const isAction = (view: string): view is Action => Object.hasOwn(ACTIONS, view);

export function LettersSection({ pipeline, route: { view, query }, report }: { pipeline: string; route: Route; report?: PipelineLag }): VNode {
  const View = VIEWS.get(view) ?? List;
  const hasFilterForm = ['list', 'groups'].includes(view);
  const kept = hasFilterForm || isAction(view) && !query.cases ? query : {};
  return <section class="card" aria-label={`Dead letters of ${pipeline}`}>
    <div class="part row apart">
      <h2><span class="soft">Dead letters of </span>{pipeline}</h2>
      <div class="row tabs">{Object.entries(TABS).map(([name, label]) =>
        <Tab label={label} href={lettersAddress(pipeline, name, name === 'jobs' ? {} : kept)} isHere={name === view} />)}</div>
    </div>
    <div class="part spaced"><PipelineContext.Provider value={report}>
      {hasFilterForm && <FilterForm pipeline={pipeline} view={view} query={query} />}
      {isAction(view) ? <ActionView pipeline={pipeline} query={query} action={view} /> : <View pipeline={pipeline} query={query} />}
    </PipelineContext.Provider></div>
  </section>;
}
