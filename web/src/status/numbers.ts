/** The numbers that several views show. Each is computed here, so that the views agree. */

import type { PipelineLag, Problem, Schemas } from '../api';
import { count, span, sum, when } from '../format';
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

export const pipelinesOf = (problem: Problem): string[] => [problem.pipeline, ...problem.other_pipelines ?? []];

/** When the next retry is due. Until a worker has fetched a tier's first record, only the tier's delay bounds that. */
export function nextDue(p: PipelineLag): string | undefined {
  const known = p.total?.next_due_seconds ?? Infinity;
  const unknown = p.lanes.filter(lane => lane.next_due_seconds == null && waitingIn([lane]).n > 0);
  const bound = Math.min(...unknown.map(lane => lane.delay_seconds ?? Infinity));
  return bound < known ? `within ${span(bound)}` : known < Infinity ? when(known) : undefined;
}

/** It comes from the handler's rate and error share, because the forecast has another window and would contradict them. */
export const successRate = (p: PipelineLag): number | undefined => p.rate_per_second == null ? undefined : p.rate_per_second * (1 - (p.error_share ?? 0));

export const heldIn = (p: PipelineLag): number => sum(p.held, held => held.records);

export const callRate = (calls: Schemas['Calls']): number => sum(Object.values(calls.shares), used => used.per_second);

/** The list that has the due records: due retries are listed with the waiting ones. */
export const dueView = (p: PipelineLag): string => p.lanes.some(lane => lane.delay_seconds == null && lane.due > 0) ? 'due' : 'waiting';
