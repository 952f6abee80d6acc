// A `Lag` for each state of the page. live.js holds their shape against what a real redrive sends.

export const NOW = Date.UTC(2026, 0, 15, 9, 30);
const WEEK = 7 * 86400;
const DELAYS = { 'source': null, 'retry.5s': 5, 'retry.1m': 60, 'retry.1h': 3600, 'replay': null, 'control': null };
const SPANS = [10, 30, 60, 120, 300, 600, 1200, 1800, 2700, 3600];
const COUNTS = ['due', 'deferred', 'waiting', 'uncommitted', 'finished', 'withdrawn', 'lost', 'classic'];
const AT_REST = {
  due: 0, deferred: 0, waiting: 0, uncommitted: 0, finished: 0, withdrawn: 0, lost: 0, classic: 0, due_lag_seconds: 0, next_due_seconds: null,
  retention_margin: 4_800_000, expires_in_seconds: null, stalled_seconds: 0, pinned_seconds: 0,
};

/** The sum of the counts, and the worst of the rest. */
function total(parts) {
  return asOffsets(Object.fromEntries(Object.keys(AT_REST).map(field => {
    const known = parts.map(part => part[field]).filter(value => value != null);
    const worst = /^(next|retention|expires)/.test(field) ? Math.min : Math.max;
    return [field, known.length ? known.reduce((a, b) => COUNTS.includes(field) ? a + b : worst(a, b)) : null];
  })));
}

/** As after an upgrade, when no tier is counted. */
function asOffsets(numbers) {
  return { ...numbers, due_accuracy: numbers.due ? 'at-most' : 'exact', waiting_accuracy: numbers.waiting ? 'at-most' : 'exact' };
}

/** `load` is what partition 7 has; the others have less. */
function lane(pipeline, name, tasks, { retention = WEEK, ...load } = {}) {
  const retries = DELAYS[name] && !load.due && !load.waiting ? 0 : null;
  const partitions = tasks.map(partition => {
    const numbers = { ...AT_REST, ...load };
    if (partition !== 7) for (const field of COUNTS) numbers[field] = Math.floor(numbers[field] * (0.4 + partition * 37 % 50 / 100));
    const { due, waiting, uncommitted, retention_margin: committed } = numbers;
    numbers.classic = due + waiting + uncommitted;
    if (numbers.classic) numbers.expires_in_seconds = retention - numbers.due_lag_seconds - (DELAYS[name] ?? 0);
    return { partition, log_start: 0, committed, last_stable: committed + due + waiting, high_watermark: committed + numbers.classic, retries, ...asOffsets(numbers) };
  });
  return {
    lane: name, topic: name === 'source' ? pipeline : `shop.${pipeline}.${name}`, delay_seconds: DELAYS[name],
    retention_seconds: retention, lateness_seconds: load.waiting ? 0.012 : null, waiting_records: load.waiting ? null : 0, retries, ...total(partitions), partitions,
  };
}

function calls(rate, used) {
  const share = part => ({ calls: 90_000 * part, per_second: used * part });
  return { rate, tokens: 12, shares: { new: share(0.9), replay: share(0), retry: share(0.1) } };
}

const CASE_STATES = ['open', 'claimed', 'replaying', 'recovered', 'failed', 'compensated', 'duplicate', 'stale', 'wont-fix', 'cancelled', 'evidence-lost'];
const cases = (counts, more) => ({
  states: Object.fromEntries(CASE_STATES.map(state => [state, counts[state] ?? 0])),
  oldest_seconds: {}, evidence_expires_seconds: null, owner: null, runbook: null, ...more,
});
const CASES = cases({ 'open': 1204, 'claimed': 3, 'replaying': 40, 'recovered': 880, 'wont-fix': 2, 'evidence-lost': 1 }, {
  oldest_seconds: { open: 7200, claimed: 600 }, evidence_expires_seconds: 90_000, owner: 'team-payments', runbook: 'https://wiki.example/payments',
});

const finding = (state, reason, next = 'redrive lag payments --partitions') =>
  ({ state, label: state, reason, needs_person: !['OK', 'WAITING', 'BEHIND'].includes(state), next });

function pipeline(findings, { name = 'payments', size = 12, load = {}, rates = [0, 0], drain = null, breaker = 'closed', off = false, ...rest } = {}) {
  const tasks = [...Array(size).keys()];
  const lanes = Object.keys(DELAYS).map(of => lane(name, of, tasks, load[of]));
  const [{ state, reason, next }] = findings;
  const [, soon, minute, hour] = lanes.map(of => of.waiting);
  const upcoming = [soon, minute * 0.4, minute * 0.6, ...[0.02, 0.06, 0.12, 0.34, 0.23, 0.15, 0.08].map(part => hour * part)];
  const open = breaker !== 'closed';
  return {
    pipeline: name, group: `shop.${name}`, at: NOW, took_seconds: 0.02, state, reason, next, findings, warnings: [],
    incident: null, nothing_succeeds: false, failure: null,
    recent_calls: { succeeded: rates[1] * 30, failed: 0, consecutive_failures: 0, age_seconds: 0 }, stale: null, tenants: null, sources: null, jobs: null,
    exit_code: Number(findings.some(of => of.needs_person)), tasks: size, total: total(lanes), lanes,
    held: [{ partition: 7, records: hour ? 38 : 0, oldest_seconds: hour ? 740 : 0, blocked_seconds: 0, version_keys: 52_310 }],
    cases: cases({}),
    forecast: {
      arrivals_per_second: rates[0], completions_per_second: rates[1], dead_letters_per_second: rates[1] / 5000,
      keeps_up: !load.source?.due, drain_seconds: drain,
    },
    timeline: SPANS.map((within_seconds, place) => ({ within_seconds, records: Math.ceil(upcoming[place]) })),
    workers: [0, 1, 2].map(instance => ({
      name: `${instance}/0`, tasks: tasks.filter(task => task % 3 === instance), breaker, open, since: open ? NOW - 95_000 : null,
      host: 'shop-0', breaker_off: off, health: 'up', concurrency_limit: 48, concurrency_bound: 'demand', hung: null, ...calls(1000, rates[1] / 2.7),
    })),
    together: calls(3000, rates[1] / 0.9), losses: [], paused: [], blocked: [], restoring: [], growing: [], on_trial: [], wait_reasons: {}, stopped_keys: null,
    rate_per_second: rates[1], error_share: rates[1] ? 0.021 : null, departed_workers: [], ...rest,
  };
}

const action = (kind, label, more) => ({ kind, label, command: null, ...more });
const problem = (pipeline, kind, title, more) => ({
  id: `${pipeline}/${kind}`, kind, severity: 'critical', title, since: NOW - 95_000, pipeline, party: { kind: 'pipeline', name: pipeline },
  records: null, explanation: null, hint: null, example: null, actions: [], ...more,
});

/** Stands in for the server's ranking: a problem for each incident, unhealthy state and warning. */
const problemsOf = p => [p.incident, ...p.findings.filter(of => !['OK', 'WAITING'].includes(of.state)), ...p.warnings].filter(Boolean).map(of =>
  problem(p.pipeline, of.state === 'LOST' ? 'records-lost' : (of.kind ?? of.label).toLowerCase().replaceAll('_', '-'), of.reason, {
    severity: of.needs_person ?? (of === p.incident && of.kind !== 'DEAD_LETTERS') ? 'critical' : 'warning', actions: [action('due', 'Show due records', { command: of.next })],
  }));

/** The tenants of a report. `top` has the first ten. */
export const tenantsOf = all => ({
  is_full: false, is_complete: true, top: all.slice(0, 10), all,
  paused: all.filter(of => of.state === 'paused').length, failing: all.filter(of => of.state !== 'paused').length,
});

/** `incident`, `warnings` and the details of a finding only describe the problems. */
const served = ({ incident: _incident, warnings: _warnings, findings, ...p }) => ({ ...p, findings: findings.map(({ state }) => ({ state, label: state })) });

export const lag = (...pipelines) =>
  ({ app: 'shop', refresh_seconds: 2, pipelines: pipelines.map(served), problems: pipelines.flatMap(problemsOf).sort((a, b) => a.severity.localeCompare(b.severity)) });

const RETRIES = {
  'retry.5s': { waiting: 90, next_due_seconds: 2 }, 'retry.1m': { waiting: 410, next_due_seconds: 11 }, 'retry.1h': { waiting: 1900, next_due_seconds: 70 },
};
const backlog = (due, due_lag_seconds, more) => ({ ...RETRIES, source: { due, due_lag_seconds, ...more } });
const behind = time => finding('BEHIND', `the oldest has been due for ${time} in source partition 7`);
const NOBODY = { workers: [], together: null, recent_calls: null, forecast: null, held: [], cases: null };

export const busy = more => pipeline([finding('BEHIND', '51026 due, the oldest for 42s in source partition 7 (and 11 more); drained in about 1m 22s')],
  { load: backlog(6200, 42), rates: [1240, 2150], drain: 82, cases: CASES,
    incident: { kind: 'DEAD_LETTERS', reason: '1208 open dead letters', next: GROUPS, primary: false }, ...more });
export const waitingOnly = more => pipeline([finding('WAITING', 'nothing is due; records wait for their time')], { load: RETRIES, ...more });
export const empty = more => pipeline([finding('OK', 'nothing is due, nothing waits', 'redrive lag --watch')], more);
export const stalled = more => pipeline([finding('STALLED', 'records of `source` are due, and nothing was committed for 4m'), behind('4m')],
  { load: backlog(9100, 245, { stalled_seconds: 240 }), rates: [310, 0], ...more });
export const pausedByOperator = more => pipeline([{ ...finding('PAUSED', 'paused by on-call', 'redrive resume payments'), needs_person: false }],
  { paused: [{ tasks: [1, 2], by: 'on-call', at: NOW - 60_000, ticket: 'OPS-1' }], ...more });

const GROUPS = 'redrive dlq groups --pipeline payments';
const REJECTED = {
  class: 'permanent', reason: 'http-422', status: 422, count: 2000, age_seconds: 8, summary: 'http-422 (permanent)',
  hint: 'the handler rejects the records as invalid',
};
const DOWN = { class: 'transient', reason: 'connect', status: null, count: 1, age_seconds: 12, summary: 'connect (transient)', hint: null };

export const failing = more => empty({
  state: 'FAILING',
  incident: { kind: 'FAILING', reason: 'the last 2000 calls failed: http-422 (permanent); 2000 open dead letters', next: GROUPS, primary: true },
  next: GROUPS, failure: REJECTED, nothing_succeeds: true, off: true, cases: cases({ open: 2000 }, { oldest_seconds: { open: 9 } }), ...more,
});
export const deadLetters = more =>
  empty({ incident: { kind: 'DEAD_LETTERS', reason: '3 open dead letters', next: GROUPS, primary: true }, next: GROUPS, ...more });

const HUNG = { kind: 'CALLS_HUNG', reason: 'hung calls fill the concurrency limit of worker 0/0', next: 'redrive status payments' };
const BLOCKED_KEY = { kind: 'KEY_BLOCKED', reason: 'task 7: a key has been blocked for 12m', next: 'redrive versions ls --held --pipeline payments' };

export const keyBlocked = more => waitingOnly({
  warnings: [BLOCKED_KEY], next: BLOCKED_KEY.next, held: [{ partition: 7, records: 38, oldest_seconds: 740, blocked_seconds: 720, version_keys: 0 }], ...more,
});
export const callsHung = () => keyBlocked({
  warnings: [HUNG, BLOCKED_KEY], next: HUNG.next,
  workers: empty().workers.map((worker, place) => ({ ...worker, hung: { calls: place ? 1 : 48, oldest_seconds: 25, all_slots: !place } })),
});

const ofTenant = (name, ...actions) => ({ party: { kind: 'tenant', name }, actions: actions.map(of => ({ ...of, ...name && { tenant: name } })) });

/** Small incidents that each affect one party. `tenant` is null where names are hidden. */
export const incidents = (tenant, more) => ({
  ...lag(
    waitingOnly({ rates: [310, 260], ...more }), busy({ name: 'refunds', ...more }), empty({ name: 'emails', rates: [12, 12], ...more }),
    empty({ name: 'invoices', departed_workers: [{ name: '3/0', host: 'shop-3', last_seen: NOW - 40_000, graceful: false }], ...more })),
  problems: [
    problem('payments', 'tenant-failing', `Every call of tenant ${tenant ?? '#1'} times out`, {
      records: 457, example: { class: 'transient', reason: 'timeout', status: null, detail: 'no response within 10s', at: NOW - 4000 },
      ...ofTenant(tenant, action('waiting', 'Show its records'), action('pause', 'Pause the tenant', { command: 'redrive pause payments --tenant acme' })),
    }),
    problem('refunds', 'dead-letters', '1,204 records of `db.refunds` became dead letters', {
      party: { kind: 'topic', name: 'db.refunds' }, example: { class: 'permanent', reason: 'http-422', status: 422, detail: null, at: NOW - 8000 },
      actions: [action('dead-letters', 'Show the dead letters', { source_topic: 'db.refunds', reason: 'http-422' }), action('runbook', 'Runbook', { url: 'https://wiki.example/refunds' })],
    }),
    problem('payments', 'key-blocked', 'A key has been blocked for 12m', {
      party: { kind: 'key', name: null }, severity: 'warning', records: 38, actions: [action('held-keys', 'Show held keys')],
    }),
    problem('invoices', 'worker-lost', 'Worker 3/0 was lost', {
      party: { kind: 'worker', name: '3/0' }, severity: 'warning', explanation: 'Other workers have its tasks.', hint: 'check why it stopped', actions: [action('workers', 'Show workers')],
    }),
  ],
});

/** A circuit breaker that is an effect of failing calls. */
export const withEffect = () => ({
  ...lag(waitingOnly({ latency_seconds: 0.042 })),
  problems: [
    problem('payments', 'failing', 'Calls fail'),
    problem('payments', 'breaker-open', 'The breaker is open', { caused_by: 'payments/failing', actions: [action('resume', 'Resume', { command: 'redrive resume payments' })] }),
  ],
});

export const STATES = {
  'effect': withEffect(),
  'incidents': incidents(null),
  'failing': lag(failing()),
  'busy': lag(busy()),
  'waiting-only': lag(waitingOnly()),
  'stalled': lag(stalled()),
  'breaker-open': lag(pipeline([finding('BREAKER_OPEN', 'the breaker is open: the handler is failing', 'redrive status payments'), behind('95s')],
    { load: backlog(3600, 95), rates: [310, 0], breaker: 'failing', failure: DOWN, nothing_succeeds: true,
      incident: { kind: 'FAILING', reason: 'the last 70 calls failed: connect (transient)', next: 'redrive status payments', primary: false } })),
  'retention-risk': lag(pipeline([finding('RETENTION_RISK', 'the backlog needs 2h to drain, and retention may delete its oldest record in 25m'), behind('5h 35m')],
    { load: backlog(1_080_000, 20_100, { retention: 21_600 }), rates: [900, 2700], drain: 7200 })),
  'empty': lag(empty()),
  'lost': lag(pipeline([finding('LOST', '1204 records were deleted before they were read', 'redrive lag ack payments')],
    { losses: [{ partition: 3, records: 1204, at: NOW - 600_000 }], rates: [310, 310] })),
  'stopped': lag(pipeline([finding('STOPPED', 'no worker is alive', 'redrive run')], { load: backlog(800, 25), timeline: null, ...NOBODY })),
  'unknown': lag(pipeline([finding('UNKNOWN', 'the brokers at `localhost:9092` did not answer within 10s', 'redrive status payments')],
    { total: null, lanes: [], timeline: null, ...NOBODY })),
  'several': lag(
    pausedByOperator(),
    pipeline([finding('LSO_STUCK', 'an open transaction has pinned `source` for 3m', 'redrive lag invoices --partitions')],
      { name: 'invoices', load: { source: { uncommitted: 500, pinned_seconds: 180 } } }),
    pipeline([finding('BLOCKED', 'dead letters cannot be written', 'redrive status refunds')],
      { name: 'refunds', blocked: [{ tasks: [4], by: 'dlq', why: 'not authorised to write `shop.refunds.dlq`' }], restoring: [5], growing: [7], on_trial: [6] })),
};
