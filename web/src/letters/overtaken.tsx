/** Says that cases are overtaken, and offers the two choices: to send them anyway, or to close them. */

import type { ComponentChildren, VNode } from 'preact';
import type { Schemas } from '../api';
import { plural } from '../format';
import { type Place, lettersAddress } from '../route';
import { useRole } from '../session';
import { Message } from '../ui';

/** By the name that the API uses: a short form, and the explanation for one case. */
export const OVERTAKEN: Record<NonNullable<Schemas['DeadLetter']['overtaken']>, [string, string]> = {
  'yes': ['overtaken', 'A later record of its key may have taken effect, so a replay leaves it out.'],
  'unless-together': ['overtaken if replayed alone', 'A later dead letter of its key may have taken effect. Replay them together, or a replay leaves this one out.'],
  'unknown': ['may be overtaken', 'The preview of a replay searches the source for later records of its key.'],
};

export const shortOvertaken = (name: string): string => Object.entries(OVERTAKEN).find(([known]) => known === name)?.[1][0] ?? name;

export const areOvertaken = (n: number, noun: string): string => `${plural(n, noun)} ${n === 1 ? 'is' : 'are'} overtaken`;

interface Props {
  text: string;
  why?: string;
  /** The choices. Only an operator gets them. */
  children?: ComponentChildren;
}

export function Overtaken({ text, why = 'A later record of the same key may have taken effect.', children }: Props): VNode {
  const isOperator = useRole()('operator');
  return <>
    <Message tone="warn" text={text} hint={`${why} Sending anyway suits an event, but overwrites newer state. Closing suits a state.`} />
    {isOperator && children && <div class="row">{children}</div>}
  </>;
}

// Both open a preview, for the overtaken cases among those that match `query`.
export const SendAnyway = ({ pipeline, query }: Place): VNode => <a class="button" href={lettersAddress(pipeline, 'anyway', query)}>Send anyway</a>;
export const CloseAsStale = ({ pipeline, query }: Place): VNode => <a class="button" href={lettersAddress(pipeline, 'stale', query)}>Close as stale</a>;
