/** The fields and the request of a claim or a close, for one case or for many. */

import type { VNode } from 'preact';
import { type Schemas, type Warning, post } from '../api';
import { Field } from '../form';
import type { Query } from '../route';
import { useRole } from '../session';
import { CLOSED } from './filter';

export const LeaseField = (): VNode => <Field name="lease" kind={['Claim for', '30m']} value="1h" />;

/** `asksLater` adds the choice of what happens to the later versions that wait for the cases. */
export function CloseFields({ asksLater }: { asksLater: boolean }): VNode {
  const may = useRole();
  return <>
    <Field name="as" kind={['Close as', CLOSED]} />
    <Field name="note" kind={['Note', 'refunded by hand']} />
    {asksLater && <Field name="later" kind={['Later versions', ['keep-blocked', ...may('admin') ? ['skip-version'] : []]]} />}
  </>;
}

export function changeCases(pipeline: string, verb: string, fields: Query, request: Schemas['ChangeRequest']): Promise<Schemas['ChangeReply'] & { warnings?: Warning[] }> {
  const { lease, as = '', note = '', later } = fields;
  if (verb === 'claim') return post(pipeline, 'dead-letters/claim', { ...request, lease });
  if (verb === 'close') return post(pipeline, 'dead-letters/close', { ...request, as, note, ...later && { [later]: true } });
  return post(pipeline, verb === 'release' ? 'dead-letters/release' : 'dead-letters/reopen', request);
}
