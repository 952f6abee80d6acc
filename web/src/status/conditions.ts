/** What a lag report says about a pipeline. The server determines the states; this only orders them. */

import type { PipelineLag, Schemas } from '../api';
import { count, sum } from '../format';
import { type Tone, atMost } from '../ui';

/** The tone and the sign of each state, incident and warning, the worst first. */
const STATES: Record<string, [Tone, string]> = {
  LOST: ['bad', '✕'], UNKNOWN: ['bad', '?'], STOPPED: ['bad', '■'], BLOCKED: ['bad', '■'], LSO_STUCK: ['bad', '■'],
  BREAKER_OPEN: ['bad', '⊘'], PAUSED: ['warn', '❚❚'], STALLED: ['bad', '■'], RETENTION_RISK: ['bad', '▲'], FAILING: ['bad', '✕'],
  BEHIND: ['warn', '▲'], DEAD_LETTERS: ['warn', '▲'], CALLS_HUNG: ['warn', '▲'], KEY_BLOCKED: ['warn', '▲'],
  DEFERRAL_FULL: ['warn', '▲'], DATA_AT_RISK: ['warn', '▲'], SOURCE_TROUBLE: ['warn', '▲'], RETURNS_UNREAD: ['warn', '▲'],
  WAITING: ['calm', '◷'], OK: ['good', '✓'],
};

const rank = (state: string): number => Object.keys(STATES).indexOf(state);
export const look = (state: string): [Tone, string] => STATES[state] ?? ['bad', '?'];

export interface Condition {
  state: string;
  reason: string;
  next: string;
  needs_person: boolean;
}

/** The states, the incident and the warnings, most urgent first. An incident or a warning replaces OK and WAITING. */
export function conditions(p: PipelineLag): Condition[] {
  const others = [...p.incident ? [p.incident] : [], ...p.warnings].map(other => ({ primary: false, ...other, state: other.kind, needs_person: true }));
  const states = p.findings.filter(({ state }) => !others.length || rank(state) < rank('WAITING')).map(found => ({ ...found, state: found.label }));
  return [...others.filter(other => other.primary), ...states, ...others.filter(other => !other.primary)];
}

export const shownState = (p: PipelineLag): string => conditions(p)[0]?.state ?? 'UNKNOWN';
export const holds = (p: PipelineLag, state: Schemas['PipelineState']): boolean => p.findings.some(finding => finding.state === state);
export const warns = (p: PipelineLag, kind: Schemas['WarningKind']): boolean => p.warnings.some(warning => warning.kind === kind);

/** The breaker of a worker without tasks delays nothing. */
export const openBreakers = (p: PipelineLag): Schemas['WorkerReport'][] => p.workers.filter(worker => worker.open && worker.tasks.length);

export function worstFirst(pipelines: PipelineLag[]): PipelineLag[] {
  return pipelines.map(p => ({ p, rank: rank(shownState(p)) }))
    .sort((a, b) => Number(b.p.needs_attention) - Number(a.p.needs_attention) || a.rank - b.rank || a.p.pipeline.localeCompare(b.p.pipeline))
    .map(({ p }) => p);
}

/** The waiting records of these lanes: their number if the server has counted them, and else their offsets. */
export function waitingIn(lanes: Schemas['LaneLag'][]): { n: number; text: string; isCounted: boolean } {
  const isCounted = lanes.every(lane => lane.waiting_records != null);
  const n = sum(lanes, lane => lane.waiting_records ?? lane.waiting);
  return { n, text: isCounted ? count(n) : atMost(n), isCounted };
}

export const heldIn = (p: PipelineLag): number => sum(p.held, held => held.records);
