/** The numbers that several views show. Each is computed here, so that the views agree. */

import type { PipelineLag, Schemas } from '../api';
import { count, sum } from '../format';
import { atMost } from '../ui';

export const holds = (p: PipelineLag, state: Schemas['PipelineState']): boolean => p.findings.some(finding => finding.state === state);

/** The breaker of a worker without tasks delays nothing. */
export const openBreakers = (p: PipelineLag): Schemas['WorkerReport'][] => p.workers.filter(worker => worker.open && worker.tasks.length);

/** The waiting records of these lanes: their number if the server has counted them, and else their offsets. */
export function waitingIn(lanes: Schemas['LaneLag'][]): { n: number; text: string; isCounted: boolean } {
  const isCounted = lanes.every(lane => lane.waiting_records != null);
  const n = sum(lanes, lane => lane.waiting_records ?? lane.waiting);
  return { n, text: isCounted ? count(n) : atMost(n), isCounted };
}

export const heldIn = (p: PipelineLag): number => sum(p.held, held => held.records);

export const callRate = (calls: Schemas['Calls']): number => sum(Object.values(calls.shares), used => used.per_second);

/** The list that has the due records: due retries are listed with the waiting ones. */
export const dueView = (p: PipelineLag): string => p.lanes.some(lane => lane.delay_seconds == null && lane.due > 0) ? 'due' : 'waiting';
