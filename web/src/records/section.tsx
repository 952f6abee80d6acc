/** The views of a pipeline's unfinished records, and of the actions on them. */

import '../records.css';

import type { VNode } from 'preact';
import type { PipelineLag } from '../api';
import type { Place, Route } from '../route';
import { Acknowledge, Pause, Resend, Resume } from './controls';
import { Keys, Skip } from './keys';
import { PipelineContext } from './party';
import { Search } from './search';
import { Cancel, Due, Expedite, Waiting } from './waiting';

/** By name: the words before the pipeline's name in the title, and the view. */
const VIEWS = new Map<string, [string, (place: Place) => VNode]>([
  ['search', ['Find a record in', Search]],
  ['due', ['Due records of', Due]],
  ['waiting', ['Waiting records of', Waiting]],
  ['expedite', ['Retry waiting records of', Expedite]],
  ['cancel', ['Cancel waiting records of', Cancel]],
  ['keys', ['Held keys of', Keys]],
  ['skip', ['Skip versions in', Skip]],
  ['pause', ['Pause', Pause]],
  ['resume', ['Resume', Resume]],
  ['acknowledge', ['Acknowledge the loss in', Acknowledge]],
  ['resend', ['Resend records of', Resend]],
]);

export function RecordsSection({ pipeline, route: { view, query }, report }: { pipeline: string; route: Route; report?: PipelineLag }): VNode {
  const [title, View] = VIEWS.get(view) ?? ['Waiting records of', Waiting];
  return <section class="card" aria-label={`${title} ${pipeline}`}>
    <h2 class="part"><span class="soft">{title} </span>{pipeline}</h2>
    <div class="part spaced"><PipelineContext.Provider value={report}><View pipeline={pipeline} query={query} /></PipelineContext.Provider></div>
  </section>;
}
