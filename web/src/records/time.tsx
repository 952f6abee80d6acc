/** Times as ages, with the exact time as their title. */

import type { VNode } from 'preact';
import type { Schemas } from '../api';
import { moment, span } from '../format';
import { Prose } from '../ui';

/** The console renders again with each lag report, which keeps an age current. */
export function Age({ at }: { at: number }): VNode {
  const seconds = Math.round((Date.now() - at) / 1000);
  const text = Math.abs(at) >= 2.5e14 ? moment(at) : seconds > 0 ? `${span(seconds)} ago` : seconds < 0 ? `in ${span(-seconds)}` : 'now';
  return <span class="age" title={moment(at)}>{text}</span>;
}

const TIME = /,? (until|since|at) (\d{4}-\d\d-\d\dT[\d:.]+Z)/;

/** A phrase of the server, with its time as an age. What follows a colon may be a user's text, and stays as it is. */
export function Timed({ text }: { text: string }): VNode {
  const [own = ''] = text.split(': ');
  const [before = '', word, time = '', ...after] = own.split(TIME);
  const at = Date.parse(time);
  const link = word !== 'until' ? ' ' : /^wait/i.test(before) ? ', due ' : before.startsWith('failed') ? ', last ' : ', expires ';
  return <>
    {Number.isNaN(at) ? <Prose text={own} /> : <><Prose text={before} />{link}<Age at={at} />{after.join(' ')}</>}{text.slice(own.length)}
  </>;
}

export type Entry = Schemas['TimelineEntry'] & { detail?: string | null };

export const Timeline = ({ entries }: { entries: Entry[] }): VNode =>
  <ol class="events">{entries.map(({ at, place, what, detail }) => <li>
    <Age at={at} />
    <div><Timed text={what} /> <span class="soft">· {place}</span>{detail && <code>{detail}</code>}</div>
  </li>)}</ol>;
