/** Says in a preview what becomes of the records that wait behind those that it ends. */

import type { VNode } from 'preact';
import type { Schemas } from '../api';
import { plural } from '../format';
import { Message } from '../ui';

export const Released = ({ releases }: { releases?: Schemas['ReleasedKeys'] | null }): VNode | null => !releases ? null
  : <Message tone="warn" text={`${plural(releases.keys, 'key')} would be released`} hint={`${plural(releases.records, 'held record')} would follow.`} />;

export const Backlog = ({ backlog }: { backlog?: Schemas['ReleasedKeys'] | null }): VNode | null => !backlog ? null
  : <Message tone="warn" text={`The backlog of ${plural(backlog.keys, 'key')} would be given up: ${plural(backlog.records, 'record')}`}
    hint="Each becomes a dead letter `predecessor-dead`, without a call. Its case is open, can be replayed, and stops no key." />;
