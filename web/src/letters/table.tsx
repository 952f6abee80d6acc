/** How a dead letter appears in a table. */

import type { ComponentChildren, VNode } from 'preact';
import type { Schemas } from '../api';
import { plural, sentence } from '../format';
import { type Scope, usePartyColumns } from '../records/party';
import { plain } from '../records/words';
import { lettersAddress } from '../route';
import { Age, Bytes, Grid, LONGEST_KEY, type Tone, Wraps } from '../ui';
import { shortOvertaken } from './overtaken';

type Letter = Schemas['DeadLetter'];

/** The states of cases and of jobs. */
const TONES: Record<string, Tone> = {
  'open': 'warn', 'claimed': 'calm', 'replaying': 'calm', 'recovered': 'good', 'returned': 'calm', 'evidence-lost': 'bad',
  'running': 'calm', 'paused': 'warn', 'interrupted': 'warn', 'stopped': 'bad', 'cancelled': 'warn',
};

export const StateBadge = ({ state, tone = TONES[state] }: { state: string; tone?: Tone }): VNode =>
  tone ? <span class={`badge ${tone}`}>{sentence(plain(state))}</span> : <b>{sentence(plain(state))}</b>;

export const CaseLink = ({ pipeline, id }: { pipeline: string; id: string }): VNode => <a href={lettersAddress(pipeline, 'case', { id })}>{id}</a>;

export const reasonOf = ({ reason, last_failure: last }: { reason: string; last_failure?: string | null }): string =>
  `${reason === 'exhausted' ? 'out of retries' : reason}${last ? ` (${last})` : ''}`;

export const Key = ({ view }: { view?: Schemas['BytesView'] | null }): VNode => <span class="party"><Bytes view={view} longest={LONGEST_KEY} /></span>;

/** The reason and the error text of a failure, in a table. */
export const Failure = ({ reason, note, detail }: { reason: string; note: string; detail?: string | null }): VNode =>
  <Wraps><b>{reason}</b> <span class="soft">{note}</span>{detail && <div>{detail}</div>}</Wraps>;

interface Props {
  title: string;
  letters: Letter[];
  name: (id: string) => ComponentChildren;
  scope?: Scope;
}

export function LettersTable({ title, letters, name, scope }: Props): VNode | null {
  const parties = usePartyColumns(letters, scope);
  return letters.length === 0 ? null : <Grid<Letter> title={title} rows={letters} columns={{
    Case: of => name(of.case),
    State: of => <>
      <StateBadge state={of.state} />{of.owner && <small>by {of.owner}</small>}{of.history_lost && <small>history lost</small>}
      {of.overtaken && <small>{shortOvertaken(of.overtaken)}</small>}{of.max_replays_reached && <small>max-replays reached</small>}
    </>,
    ...parties,
    Key: of => <Key view={of.decoded_key ?? of.key} />,
    Failure: of => <Failure reason={reasonOf(of)} note={`${of.class}, ${plural(of.attempts, 'attempt')}`} detail={of.detail} />,
    Failed: of => <Age at={of.at} />,
  }} />;
}
