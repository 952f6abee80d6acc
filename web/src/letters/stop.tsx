/** The ways out for a case that replays do not resolve. */

import type { VNode } from 'preact';
import { lettersAddress } from '../route';
import { useRole } from '../session';

export const MAX_REPLAYS_HINT = 'Fix the cause and choose “Ignore max-replays” in the preview of a replay, or close the case.';

/** Opens the preview of a close that turns the records behind a stopped key's case into dead letters. */
export function GiveUpBacklog({ pipeline, id }: { pipeline: string; id: string }): VNode | null {
  return useRole()('operator') ? <a class="button" href={lettersAddress(pipeline, 'backlog', { cases: id })}>Give up the backlog</a> : null;
}
