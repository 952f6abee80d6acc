/** How a dead letter appears in a table. */

import type { ComponentChildren, VNode } from 'preact';
import type { Schemas } from '../api';
import { moment, plural } from '../format';
import { lettersAddress } from '../route';
import { Bytes, Grid, LONGEST_KEY, type Tone, Wraps } from '../ui';

type Letter = Schemas['DeadLetter'];

/** The states of cases and of jobs. */
const TONES: Record<string, Tone> = {
  'open': 'warn', 'claimed': 'calm', 'replaying': 'calm', 'recovered': 'good', 'returned': 'calm', 'evidence-lost': 'bad',
  'running': 'calm', 'paused': 'warn', 'interrupted': 'warn', 'stopped': 'bad', 'cancelled': 'warn',
};

export const StateBadge = ({ state, tone = TONES[state] }: { state: string; tone?: Tone }): VNode =>
  tone ? <span class={`badge ${tone}`}>{state}</span> : <b>{state}</b>;

export const CaseLink = ({ pipeline, id }: { pipeline: string; id: string }): VNode => <a href={lettersAddress(pipeline, 'case', { id })}>{id}</a>;

export const reasonOf = (letter: Letter): string => letter.last_failure ? `${letter.reason} (${letter.last_failure})` : letter.reason;

export function LettersTable({ title, letters, name }: { title: string; letters: Letter[]; name: (id: string) => ComponentChildren }): VNode | null {
  return letters.length === 0 ? null : <Grid title={title} rows={letters} columns={{
    Case: of => name(of.case),
    State: of => <><StateBadge state={of.state} />{of.owner && ` ${of.owner}`}{of.history_lost && <small>history lost</small>}</>,
    Written: of => moment(of.at),
    Reason: of => <>{reasonOf(of)}<small>{of.class}, {plural(of.attempts, 'attempt')}</small></>,
    Key: of => <Wraps><Bytes view={of.decoded_key ?? of.key} longest={LONGEST_KEY} /></Wraps>,
    Detail: of => <Wraps>{of.detail}</Wraps>,
  }} />;
}
