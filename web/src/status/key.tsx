/** Names a blocked key. Heartbeats carry no keys, so it is loaded once, under the user's role and the masks. */

import type { VNode } from 'preact';
import { type Schemas, scan } from '../api';
import { plural } from '../format';
import { Key } from '../letters/table';
import { PartyName } from '../records/party';
import { useLoad } from '../task';

const attempts = (state: Schemas['KeyState']): number => state.blocker?.attempt ?? 0;

/** Shows nothing if the keys cannot be read: the page of held keys says why. */
export function BlockedKey({ pipeline }: { pipeline: string }): VNode | null {
  const [found] = useLoad(control => scan(pipeline, 'keys/list', {}, control));
  // The problem is about the key whose blocker has failed most often.
  const [worst, ...others] = (found?.keys ?? []).filter(of => of.held_count > 0).sort((a, b) => attempts(b) - attempts(a));
  return worst?.key == null ? null : <p>
    Key <b><Key view={worst.key} /></b>
    {worst.tenant && <> of tenant <b><PartyName term="tenant" name={worst.tenant} /></b></>}
    {others.length > 0 && `, and ${plural(others.length, 'other held key')}`}
  </p>;
}
