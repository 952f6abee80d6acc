/** Says in a preview which keys continue without their first record. */

import type { VNode } from 'preact';
import type { Schemas } from '../api';
import { plural } from '../format';
import { Message } from '../ui';

export const Released = ({ releases }: { releases?: Schemas['ReleasedKeys'] | null }): VNode | null => !releases ? null
  : <Message tone="warn" text={`${plural(releases.keys, 'key')} would be released`} hint={`${plural(releases.records, 'held record')} would follow.`} />;
