// --- Dead letters: a part of the script of page.html, on the listener for operations (docs/admin-http.md) ---
// Rights are the server's to judge: what a role may not do is only not offered. What records hold becomes text nodes, never markup.

const POLL_MS = 1000;
/** So much of a value or header is shown. */
const LONGEST_TEXT = 20000;
/** The same of a key in a list. */
const LONGEST_KEY = 120;
const PAGE_ROWS = 50;
const ROLES = ['viewer', 'operator', 'admin'];
const CLOSED = ['wont-fix', 'compensated', 'duplicate', 'stale', 'cancelled', 'failed'];
const TONES = {
  'open': 'warn', 'claimed': 'calm', 'replaying': 'calm', 'recovered': 'good', 'evidence-lost': 'bad',
  'running': 'calm', 'paused': 'warn', 'interrupted': 'warn', 'stopped': 'bad', 'cancelled': 'warn',
};
/** The terms of a filter: a label, and an example or the choices. Those from the seventh on are folded. */
const TERMS = {
  'state': ['State', ['awaiting', ...UNFINISHED, 'recovered', 'closed', ...CLOSED, 'any']],
  'class': ['Class', ['', 'permanent', 'transient', 'throttled', 'unknown', 'poison']],
  'reason': ['Reason', 'http-422'], 'since': ['Since', '2h'], 'key': ['Key', ''], 'detail-matches': ['Detail matches', 'timeout'],
  'until': ['Until', '30m'], 'origin': ['Origin', 'topic/3/10-20'], 'event-id': ['Event id', ''], 'operation-id': ['Operation id', ''],
  'header': ['Header', 'name=value'], 'attempts': ['Attempts', '3-'], 'version': ['Version', ''], 'schema-id': ['Schema id', ''],
  'owner': ['Claimed by', ''], 'replayed-by': ['Replay id', ''], 'cases': ['Cases', 'topic/3/17#1'], 'group': ['Group', ''],
};
const OPTIONS = {
  'rate': ['Rate', '20/s'], 'canary': ['Canary', '50'], 'stop-after-failures': ['Stop after failures', '5'],
  'stop-at-failure-rate': ['Stop at failure rate', '2%'], 'limit': ['Limit (oldest first)', '1000'], 'expect': ['Expect', 'recovered=90'],
  'to': ['Wait in tier', 'retry.5s'],
};
/** What can be done with a selection: a label, and the role that it takes. Each is a view. */
const ACTIONS = { replay: ['Replay', 'operator'], claim: ['Claim', 'operator'], close: ['Close', 'operator'], export: ['Export', 'viewer'] };
/** Terms that hold several ids, separated by spaces. */
const LISTS = ['cases', 'group'];
const NUMERIC = ['version', 'schema-id', 'canary', 'stop-after-failures', 'limit'];

/** `undefined` until the server has said, `null` where it wants a token. */
let session;
/** Where the address points: `#letters/PIPELINE/VIEW?…`. What is found or done there goes when that changes. */
let here = null;
let signing = {};
let isConnected = false;

const may = role => ROLES.indexOf(session.role) >= ROLES.indexOf(role);
const address = (pipeline, view, query = {}) => `#letters/${encodeURIComponent(pipeline)}/${view}?${new URLSearchParams(query)}`;
const to = (view, query) => address(here.pipeline, view, query);
/** The time of a record may be anything. */
const time = at => Math.abs(at) < 2.5e14 ? moment(at) : `${at} ms`;
const filled = entries => Object.fromEntries([...entries].filter(([, text]) => text !== ''));

/** Fields as the server takes them. What is no number goes as it is, and the server says so. */
function typed(fields, known) {
  return Object.fromEntries(Object.entries(fields).filter(([name]) => Object.hasOwn(known, name)).map(([name, text]) =>
    [name, LISTS.includes(name) ? text.trim().split(/\s+/) : name === 'header' ? [text]
      : NUMERIC.includes(name) && /^-?\d{1,15}$/.test(text) ? Number(text) : text]));
}

// --- Asking ---

/** The answer; throws the server's words where nothing was done. */
async function ask(path, body, method = body ? 'POST' : 'GET') {
  const response = await fetch(path, { method, headers: { 'content-type': 'application/json' }, body: body && JSON.stringify(body) })
    .catch(() => { throw new Error(`No response from the server${body?.yes ? ': the change may or may not have been applied' : ''}`); });
  const answer = await response.json().catch(() => ({ error: `Cannot read the response (status ${response.status})` }));
  if (response.status === 401) session = null;
  if (!response.ok || answer?.error) throw Object.assign(new Error(answer.error), { hint: answer.hint, counts: answer.counts });
  return answer;
}

const operate = (place, path, body) => ask(`dlq/${encodeURIComponent(place.pipeline)}/${path}`, body);

/** Does one thing at a time in a place, which then has what went wrong. */
async function work(place, run) {
  if (place.busy) return;
  Object.assign(place, { busy: true, problem: null, done: null });
  render();
  await run().catch(error => { place.problem = error; });
  place.busy = false;
  render();
}

/** What each view shows. An address may come from anybody, so none of these changes or unmasks anything. */
const FINDS = {
  list: place => operate(place, 'ls', { filter: typed(place.query, TERMS), rows: PAGE_ROWS, after: place.cursors.at(-1) }),
  groups: place => operate(place, 'groups', { filter: typed(place.query, TERMS) }),
  case: place => operate(place, 'show', { case: place.query.id ?? '', ...place.sight }),
  ...Object.fromEntries(Object.keys(ACTIONS).map(name => [name, place => operate(place, 'select', { filter: typed(place.query, TERMS) })])),
  jobs: place => operate(place, 'jobs'),
  job: place => operate(place, `jobs/${encodeURIComponent(place.query.id)}`),
};

const find = async place => { place.found = await FINDS[place.view](place); };
const hasEnded = job => ['done', 'stopped', 'cancelled'].includes(job.state);

function arrive() {
  const [, pipeline, view, query] = /^#letters\/([^/]*)\/(\w+)\??(.*)$/.exec(location.hash) ?? [];
  const known = session?.pipelines.find(name => encodeURIComponent(name) === pipeline);
  const place = here = known && Object.hasOwn(FINDS, view)
    ? { hash: location.hash, pipeline: known, view, query: filled(new URLSearchParams(query)), cursors: [], chosen: new Set() } : null;
  if (place) work(place, () => find(place)).then(() => follow(place));
  else render();
}

/** Asks again while a replay that is shown may change. */
async function follow(place) {
  const changes = ({ view, found }) => view === 'jobs' || view === 'job' && found && (!hasEnded(found) || found.under_way > 0);
  while (changes(place)) {
    await new Promise(done => setTimeout(done, POLL_MS));
    if (place !== here || !session) return;
    if (place.busy || document.hidden) continue;
    const before = place.found;
    // An answer that was under way while the job was steered is older than the one to that.
    await FINDS[place.view](place).then(found => Object.assign(place, { stale: null }, place.found === before && { found }), error => { place.stale = error; });
    render();
  }
}

function enter(body) {
  return work(signing, async () => {
    session = await ask('session', body).catch(error => {
      // That there is no token yet is no news.
      if (body || session !== null) throw error;
      return null;
    });
    if (session && !isConnected) connect();
    isConnected ||= Boolean(session);
    arrive();
  });
}

const notDone = ({ result, words, request }) =>
  ['warn', `Not done yet, ${result}: ${words}. \`redrive answer ${request}\` shows the result.`];

/** Runs a dry run, and keeps its result unless a field was edited meanwhile. */
async function preview(place, verb, body) {
  const { edits } = place;
  const result = await operate(place, verb, body).catch(error => {
    place.hasFollowers ||= /later versions/.test(error.message);
    throw error;
  });
  place.preview = place.edits === edits ? result : null;
}

function download(name, text) {
  const href = URL.createObjectURL(new Blob([text], { type: 'application/x-ndjson' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

/** What each form does, with its fields and the value of the button that was pressed. */
const FORMS = {
  'sign-in': ({ token }) => enter({ token: token.trim() }),
  'filter'(fields) {
    const next = to(here.view, fields);
    if (next === location.hash) arrive();
    else location.hash = next;
  },
  'change': ({ ticket, lease, as, note, followers }, verb, place) => work(place, async () => {
    const more = { claim: { lease }, close: { as, note, ...followers && { [followers]: true } } }[verb];
    const body = { 'filter': { cases: [place.found.case] }, 'claim-version': place.found.claim_version, ticket, ...more, 'yes': true };
    // Refused or not, it may have changed.
    const { responses } = await operate(place, verb, body).finally(() => session && find(place));
    const [first] = responses;
    place.done = first.result === 'obeyed' ? ['good', `Done: ${first.words || verb}`] : notDone(first);
  }),
  'replay': (fields, step, place) => work(place, async () => {
    const { filter } = place.found;
    const options = { ...typed(fields, OPTIONS), verified: 'verified' in fields, ...'lost' in fields && { 'ignore-lost-history': true } };
    if (step !== 'start') return preview(place, 'replay', { filter, options });
    const { digest } = place.preview;
    const job = await operate(place, 'replay', { filter, options, digest, ticket: fields.ticket, yes: true }).catch(error => {
      if (/selection has changed/.test(error.message)) place.preview = null;
      throw error;
    });
    location.hash = address(place.pipeline, 'job', { id: job.id });
  }),
  'change-all': ({ ticket, followers, ...fields }, step, place) => work(place, async () => {
    const body = { filter: place.found.filter, ...fields, ...followers && { [followers]: true } };
    if (step !== 'start') return preview(place, place.view, body);
    const { matched, refused, digest } = place.preview;
    const result = await operate(place, place.view, { ...body, digest, ticket, yes: true }).catch(error => {
      if (error.counts) error.hint = `Results: ${counts(error.counts)}`;
      throw error;
    }).finally(() => {
      place.preview = null;
      return session && operate(place, 'select', { filter: body.filter }).then(found => { place.found = found; });
    });
    const [first] = result.responses;
    place.done = first.result !== 'obeyed' ? [...notDone(first), `Results: ${counts(result.counts)}`]
      : ['good', `${place.view === 'claim' ? 'Claimed' : 'Closed'} ${plural(matched - refused, 'case')}.`];
  }),
  'export': ({ values, ticket }, _, place) => work(place, async () => {
    const sight = { masked: { values: true }, unmasked: { unmask: true, ticket } }[values];
    const { ndjson, exported, partial } = await operate(place, 'export', { filter: place.found.filter, ...sight });
    download(`${place.pipeline}-dead-letters.ndjson`, ndjson);
    place.done = ['good', `Exported ${plural(exported, 'dead letter')}.`,
      partial > 0 && `Parts of ${count(partial)} are hidden or masked, so \`redrive dlq import\` does not accept them.`];
  }),
  'steer': ({ rate }, verb, place) => work(place, async () => {
    place.found = await operate(place, `jobs/${encodeURIComponent(place.found.id)}/${verb}`, verb === 'rate' ? { rate } : {});
  }),
};

// --- Views ---

const button = (label, value, kind = '') => h(`button.${kind}`, { key: label, value, 'aria-disabled': Boolean((here ?? signing).busy) }, label);
const form = (does, ...body) => h('form.spaced', { 'key': does, 'data-does': does, 'autocomplete': 'off' }, body);
const stateBadge = (state, tone = TONES[state]) => tone ? h(`span.badge.${tone}`, state) : h('b', state);
const counts = (all, name = word => word) => Object.entries(all).map(([word, n]) => `${count(n)} ${name(word)}`).join(' · ');

function field(name, [label, choices], value = '', more = {}) {
  const id = `field-${name}`;
  const options = Array.isArray(choices) && [...new Set([...choices, value || choices[0]])];
  return h('div', { key: name }, h('label', { for: id }, h('small', label)), options
    ? h('select', { id, name }, options.map(choice => h('option', { value: choice, ...choice === value && { selected: '' } }, choice || 'any')))
    : h('input', { id, name, value, placeholder: choices && `e.g. ${choices}`, spellcheck: false, ...more }));
}

const told = (tone, words, hint) => h(`p.told.${tone}`, h('b.toned', prose(words)), hint && h('small', prose(hint)));

function news({ problem, stale, done, busy, found, preview }) {
  const warnings = new Map([found, preview].flatMap(result => result?.warnings ?? []).map(({ message, hint }) => [message, hint]));
  return h('div.spaced', { key: 'news', role: 'status' },
    [...warnings].map(([message, hint]) => told('warn', `Warning: ${message}`, hint)),
    problem ? told('bad', problem.message, problem.hint)
      : stale ? told('warn', `Not live. ${stale.message}`, 'The data shown may be out of date.')
        : done ? told(...done) : busy && h('p.soft', 'Loading…'));
}

function grid(title, rows, columns) {
  const [[, name], ...cells] = Object.entries(columns);
  return h('div.scroll', { 'key': title, 'tabindex': 0, 'role': 'group', 'aria-label': title }, h('table.texts',
    h('thead', h('tr', Object.keys(columns).map(head => h('th', { scope: 'col' }, head)))),
    h('tbody', rows.map(row => h('tr', h('th', { scope: 'row' }, name(row)), cells.map(([label, cell]) => h('td', { 'data-label': label }, h('div', cell(row)))))))));
}

const wraps = (...content) => h('span.wraps', content);
const facts = rows => h('dl.facts', rows.filter(([, value]) => value != null && value !== '').map(([name, value]) => [h('dt', name), h('dd', value)]));

/** Absent, empty, binary and hidden stay apart. */
function bytes(shown, longest = LONGEST_TEXT) {
  if (shown == null || shown === '' || shown.hidden) return h('i.soft', shown == null ? 'absent' : shown.hidden ?? 'empty');
  const text = shown.b64 == null ? shown.masked ?? shown : `base64:${shown.b64}`;
  return [h('code', Math.min(text.length, longest) > 400 ? { tabindex: 0 } : {}, text.slice(0, longest)),
    text.length > longest && h('i.soft', ` and ${count(text.length - longest)} more characters`)];
}

const caseLink = id => h('a', { href: to('case', { id }) }, id);
const reason = of => of.last_failure ? `${of.reason} (${of.last_failure})` : of.reason;
const without = (query, name) => filled(Object.entries({ ...query, [name]: '' }));

function lettersGrid(title, letters, first = of => caseLink(of.case)) {
  return letters.length > 0 && grid(title, letters, {
    Case: first, State: of => [stateBadge(of.state), of.owner && ` ${of.owner}`, of.history_lost && h('small', 'history lost')],
    Written: of => time(of.at), Reason: of => [reason(of), h('small', `${of.class}, ${plural(of.attempts, 'attempt')}`)],
    Key: of => wraps(bytes(of.decoded_key ?? of.key, LONGEST_KEY)), Detail: of => wraps(of.detail),
  });
}

function filterForm({ view, query }) {
  const fields = Object.entries(without(TERMS, 'group')).map(([name, kind]) => field(name, kind, query[name] ?? (name === 'state' && (query.cases || query['replayed-by']) ? 'any' : '')));
  const isUsed = Object.keys(TERMS).slice(6).some(name => name !== 'group' && name in query);
  return h('div', { key: 'filter' },
    h('form', { 'data-does': 'filter', 'autocomplete': 'off' },
      h('div.part', h('div.fields', fields.slice(0, 6), h('div', button('Find', 'find', 'main'))),
        query.group && h('p', h('input', { type: 'hidden', name: 'group', value: query.group }),
          'Only the group ', h('code', query.group), '. ', h('a', { href: to(view, without(query, 'group')) }, 'Show all groups'))),
      h('details', isUsed ? { open: '' } : {}, h('summary', 'More filters'), h('div.fields', fields.slice(6)))));
}

function listView(place) {
  const { found: { letters, without_evidence: lost, more, unread, next }, cursors, chosen, query } = place;
  const ids = [...letters.map(of => of.case), ...lost];
  if (!ids.length && !cursors.length) return h('p', 'Nothing matches.');
  const box = (label, all) => h('input', {
    'type': 'checkbox', 'aria-label': label, ...all.length > 0 && all.every(id => chosen.has(id)) && { checked: '' },
    onclick({ target }) {
      for (const id of all) chosen[target.checked ? 'add' : 'delete'](id);
      render();
    },
  });
  const row = id => [box(`Select ${id}`, [id]), caseLink(id)];
  const turn = (label, wanted) => h('button', {
    key: label,
    onclick: () => work(place, async () => Object.assign(place, { found: await FINDS.list({ ...place, cursors: wanted }), cursors: wanted })),
  }, label);
  const before = cursors.length * PAGE_ROWS;
  const total = before + ids.length + more;
  const selection = chosen.size ? { cases: [...chosen].join(' ') } : query;
  return [
    h('div.row.actions', { key: 'actions' },
      h('b', chosen.size ? `${count(chosen.size)} selected:` : `All ${unread ? '' : `${count(total)} `}${query.group ? 'in this group' : 'that match'}:`),
      Object.entries(ACTIONS).map(([name, [label, role]]) => may(role) && h('a', { href: to(name, selection) }, label)),
      chosen.size > 0 && h('button', { onclick: () => { chosen.clear(); render(); } }, 'Clear the selection')),
    h('div.row.apart', { key: 'pages' }, h('label.row', box('Select this page', ids), 'Select this page'),
      h('div.row', h('span.soft', `${ids.length ? `${count(before + 1)}–${count(before + ids.length)}` : 'No more'} of ${unread ? 'at least ' : ''}${count(total)}`),
        cursors.length > 0 && turn('Newer', cursors.slice(0, -1)), next && turn('Older', [...cursors, next]))),
    lettersGrid('Dead letters, the newest first', letters, of => row(of.case)),
    lost.length > 0 && grid('Cases whose dead letter was deleted', lost, { Case: row, State: () => stateBadge('evidence-lost') }),
  ];
}

function groupsView({ query, found: { total, by } }) {
  if (!total) return h('p', 'Nothing matches.');
  const kinds = { 'detail': 'Reason and detail', 'reason': 'Reason', 'last-failure': 'Last failure', 'class': 'Class', 'origin': 'Origin', 'schema-id': 'Schema id' };
  return [h('p.large', figure(total, total === 1 ? 'dead letter' : 'dead letters')),
    h('small', 'Choose a group to list, replay, claim, close or export its dead letters.'), Object.entries(kinds).map(([kind, title]) => {
    const rest = total - sum(by[kind].slice(0, ROWS), of => of.count);
    return by[kind].length > 0 && [grid(`By ${title.toLowerCase()}`, by[kind].slice(0, ROWS), {
      [title]: of => wraps(of.id ? h('a', { href: to('list', { ...query, group: `${query.group ?? ''} ${of.id}`.trim() }) }, of.name) : of.name),
      Count: of => [count(of.count), bar(total, of.count)], First: of => time(of.first), Last: of => time(of.last), Example: of => caseLink(of.example),
    }), by[kind].length > ROWS && h('small', `${count(rest)} are not in these ${ROWS} groups.`)];
  })];
}

function caseView(place) {
  const { case: id, state: words, letter, applied_version: applied, attempted_version: attempted, team, runbook, timeline } = place.found;
  const superseded = attempted != null && attempted > letter?.version ? `; ${attempted} was attempted, so older versions are stale` : '';
  const state = letter?.state ?? /^[a-z-]*/.exec(words)[0];
  const reveal = (label, sight) => h('button', { key: label, onclick: () => work(place, () => find(Object.assign(place, { sight }))) }, label);
  const [own, foreign] = [true, false].map(is => letter?.headers.filter(([name]) => name.startsWith('redrive-') === is));
  const headers = all => facts(all.map(([name, value]) => [name || '""', bytes(value)]));
  return [
    h('div.row', h('h3', { style: 'margin: 0' }, id), stateBadge(state), words !== state && h('span', prose(words))),
    (team || runbook) && h('small', charge(team, runbook)),
    may('operator') && changeForm(id, state),
    letter ? [
      facts([['Failure', `${letter.class} ${reason(letter)}, after ${plural(letter.attempts, 'attempt')}`], ['Detail', letter.detail && h('code', letter.detail)],
        ['Event id', letter.event_id], ['Operation id', letter.operation_id],
        ['Version', letter.version != null ? `${letter.version}; applied version: ${applied ?? 'none'}${superseded}` : null], ['Schema id', letter.schema_id],
        ['Replayed', letter.replays ? plural(letter.replays, 'time') : null],
        ['Replay', letter.replay_id && h('a', { href: to('job', { id: letter.replay_id }) }, letter.replay_id)],
        ['Location', letter.place], ['Key', bytes(letter.decoded_key ?? letter.key)], ['Value', letter.payload_ref ? `only in the source, at ${letter.payload_ref}` : bytes(letter.decoded_value ?? letter.value)],
        ['Not decoded', letter.not_decoded]]),
      h('div.row', { key: 'sight' }, !may('operator') ? h('small', 'Values require the operator role.')
        : [place.sight ? reveal('Hide values', undefined) : reveal('Show values', { values: true }),
          may('admin') && place.sight?.values && [reveal('Unmask', { unmask: true }), h('small', 'Unmasking is recorded in the audit log.')]]),
      foreign.length > 0 && [h('h3', 'Headers'), headers(foreign)],
    ] : h('p.soft', 'Retention has deleted its dead letter.'),
    h('h3', 'Timeline'),
    h('ol.story', timeline.map(({ at, place, what }) => h('li', h('small', `${time(at)} · ${place}`), what))),
    own?.length > 0 && h('details', { key: 'own' }, h('summary', { style: 'padding-left: 0' }, 'redrive headers'), headers(own)),
  ];
}

const leaseField = () => field('lease', ['Claim for', '30m'], '1h');
const closeFields = hasFollowers => [field('as', ['Close as', CLOSED]), field('note', ['Note', 'refunded by hand']),
  hasFollowers && field('followers', ['Later versions', ['keep-blocked', ...may('admin') ? ['skip-version'] : []]])];

function changeForm(id, state) {
  const isFree = ['open', 'claimed', 'evidence-lost'].includes(state);
  if (state === 'recovered') return null;
  return form('change',
    h('div.fields', field('ticket', ['Ticket', 'OPS-1234']), isFree && [
      leaseField(), closeFields(/later versions/.test(here.problem?.message))]),
    // Enter in a field presses the first button, unless that is disabled: here it is to do nothing.
    h('div.row', h('button', { disabled: '', hidden: '' }),
      isFree ? [button('Claim', 'claim'), state === 'claimed' && button('Release', 'release'), button('Close', 'close')] : button('Reopen', 'reopen'),
      ['open', 'claimed'].includes(state) && h('a', { href: to('replay', { cases: id }) }, 'Replay it')));
}

/** An action with the selection that it applies to. The server has pinned the filter, so dead letters that arrive later are not in it. */
function actionView(place) {
  const { view, query, found: { filter, total, groups, letters } } = place;
  const [label, role] = ACTIONS[view];
  if (!may(role)) return h('p.soft', `${label} requires the operator role.`);
  const terms = Object.keys(TERMS).filter(name => name in query)
    .map(name => name === 'cases' ? plural(filter.cases.length, 'named case') : `${name} = ${query[name]}`);
  const ofAll = shown => shown < total ? `${count(shown)} of ${count(total)}` : `all ${count(total)}`;
  return [
    h('h3', { key: 'title' }, `${label}: ${plural(total, 'dead letter')} selected`),
    h('p', { key: 'filter' }, terms.length ? ['Filter: ', h('code', terms.join(', '))] : h('b', 'All dead letters that await an operator'),
      filter.until && `, written before ${time(Date.parse(filter.until))}`, '. ', h('a', { href: to('list', query) }, 'Change the selection')),
    total > 0 && [
      { replay: replayForm, claim: changeAllForm, close: changeAllForm, export: exportForm }[view](place),
      groups.length > 0 && [h('h3', `Selected, by reason and detail (${ofAll(sum(groups, of => of.count))})`),
        grid('Selected groups', groups, { 'Reason and detail': of => wraps(of.name), 'Count': of => count(of.count) })],
      letters.length > 0 && [h('h3', `Selected, the newest first (${ofAll(letters.length)})`), lettersGrid('Selected dead letters', letters)]],
  ];
}

const confirmation = (name, words) => h('label.row', { key: name }, h('input', { type: 'checkbox', name }), h('span', { style: 'flex: 1' }, prose(words)));

function replayForm({ found, preview: result }) {
  const { preview, why } = result ?? {};
  const [refusal, hint] = preview?.refusal?.split('\nhint: ') ?? [];
  return form('replay',
    h('div.fields', field('ticket', ['Ticket', 'OPS-1234']), Object.entries(OPTIONS).map(([name, kind]) => field(name, kind))),
    h('small', 'A ticket is required. The other fields are optional.'),
    confirmation('verified', 'I have verified that the records of class `unknown` were not applied'),
    found.warnings?.some(({ kind }) => kind === 'history-lost')
      && confirmation('lost', 'Also replay cases whose history is lost, although they may already be recovered or closed'),
    h('div', button('Preview', 'preview', preview ? '' : 'main')),
    preview && h('div.spaced', { key: 'preview' }, h('h3', 'Preview: nothing is sent yet'),
      h('p.large', figure(preview.to_send, `of ${count(preview.matched)} would be sent`)),
      facts([['Groups', counts(preview.groups)], ['To', preview.destination],
        ['Rate', preview.rate == null ? 'as fast as they are handled' : `${rate(preview.rate)}, for about ${span(preview.seconds)}`],
        ['Predicted', counts(preview.foreseen)], ['Replayed before', preview.replayed_before ? count(preview.replayed_before) : null],
        ['Left out', counts(preview.left_out, word => `as ${why[word]}`)]]),
      preview.overwrite_warning && !refusal && told('warn', preview.overwrite_warning),
      refusal ? told('warn', refusal, hint) : h('div', button(`Replay ${count(preview.to_send)}`, 'start', 'main'))));
}

function changeAllForm({ view, found, preview, hasFollowers }) {
  const free = preview && preview.matched - preview.refused;
  const refused = preview?.cases.filter(of => of.obstacle);
  return form('change-all',
    h('div.fields', field('ticket', ['Ticket', 'OPS-1234']), view === 'claim' ? leaseField() : closeFields(hasFollowers)),
    h('div', button('Preview', 'preview', preview ? '' : 'main')),
    preview && h('div.spaced', { key: 'preview' }, h('h3', 'Preview: nothing is changed yet'),
      h('p.large', figure(free, `of ${count(found.total)} would be ${view === 'claim' ? 'claimed' : 'closed'}`)),
      preview.matched < found.total && h('p', `${count(found.total - preview.matched)} are left out because of their state.`),
      refused.length > 0 && grid('Cases that would be refused', refused, { Case: of => caseLink(of.subject), Refused: of => wraps(prose(`it ${of.obstacle}`)) }),
      free > 0 && h('div', button(`${ACTIONS[view][0]} ${count(free)}`, 'start', 'main'))));
}

function exportForm({ found }) {
  const values = ['hidden', ...may('operator') ? ['masked'] : [], ...may('admin') ? ['unmasked'] : []];
  return form('export',
    h('div.fields', field('values', ['Values', values]), may('admin') && field('ticket', ['Ticket', 'OPS-1234']),
      h('div', button(`Export ${count(found.total)}`, 'start', 'main'))),
    h('small', prose('One line of JSON for each, as `redrive dlq export` writes it.'), may('admin') && ' Unmasking is recorded in the audit log.'));
}

const jobBadge = job => stateBadge(job.state, job.state === 'done' ? job.success ? 'good' : 'bad' : undefined);

function jobsView({ found: { jobs } }) {
  return !jobs.length ? h('p', 'No replays yet.') : grid('Replays', jobs, {
    Replay: of => h('a', { href: to('job', { id: of.id }) }, of.id), State: jobBadge, Sent: of => `${count(of.sent)} of ${count(of.planned)}`,
    Results: of => wraps(counts(of.results) || '–'), Started: of => time(of.started), By: of => of.by, Ticket: of => of.ticket ?? '–',
  });
}

function jobView({ found: job }) {
  const ended = job.sent - job.under_way;
  const verbs = { running: ['Pause', 'pause'], paused: ['Resume', 'resume'], interrupted: ['Resume here', 'go-on'] };
  const lines = all => all.length ? h('ul', all.map(line => h('li', prose(line)))) : null;
  return [
    h('div.row', h('h3', { style: 'margin: 0' }, job.id), jobBadge(job),
      h('span', prose(job.why ?? (job.state === 'interrupted' ? 'no process is running this job' : job.state === 'done' && !job.success ? 'not as expected' : '')))),
    h('div', h('p.large', figure(job.sent, `of ${count(job.planned)} sent`), ' · ', figure(ended, 'ended'), ' · ', figure(job.under_way, 'in flight')),
      bar(job.planned, ended, job.under_way)),
    facts([['Results', counts(job.results) || 'none yet'], ['Not as expected', lines(job.differences)], ['Problems', lines(job.troubles)],
      ['Not sent', hasEnded(job) && job.planned > job.sent ? count(job.planned - job.sent) : null], ['Left out', counts(job.left_out)],
      ['Rate', job.rate == null ? 'as fast as they are handled' : rate(job.rate)], ['Filter', h('code', job.filter.join(' ') || 'all')],
      ['Started', `${time(job.started)} by ${job.by}${job.ticket ? `, ticket ${job.ticket}` : ''}`]]),
    may('operator') && !hasEnded(job) && form('steer',
      h('div.fields', field('rate', ['New rate', '20/s']), h('div', button('Set the rate', 'rate'))),
      h('div.row', button(...verbs[job.state]), button('Cancel', 'cancel'), h('small', 'Records already sent are not recalled.'))),
    h('p', h('a', { href: to('list', { 'replayed-by': job.id }) }, 'Cases in this replay')),
  ];
}

const VIEWS = { list: listView, groups: groupsView, case: caseView, jobs: jobsView, job: jobView };
const tab = (label, href, isHere) => h('a', { href, ...isHere && { 'aria-current': 'page' } }, label);

function lettersView(place) {
  const { pipeline, view, query, found } = place;
  const isFiltered = ['list', 'groups'].includes(view) || view in ACTIONS && !query.cases;
  const views = [['List', 'list'], ['Groups', 'groups'], ['Replays', 'jobs']];
  return h('section.card', { 'key': 'letters', 'aria-label': `Dead letters of ${pipeline}` },
    h('div.part.row.apart', h('h2', h('span.soft', 'Dead letters of '), pipeline),
      h('div.row.tabs', views.map(([label, name]) => tab(label, to(name, isFiltered && name !== 'jobs' ? query : {}), name === view)))),
    session.pipelines.length > 1 && h('div.part.row.tabs', session.pipelines.map(name => tab(name, address(name, 'list'), name === pipeline))),
    // By its address: what was typed at another is not to stay in the fields.
    ['list', 'groups'].includes(view) && { ...filterForm(place), key: `filter ${place.hash}` },
    h('div.part.spaced', { key: place.hash }, news(place), found && (VIEWS[view] ?? actionView)(place)));
}

function signInView() {
  return h('section.card.part.spaced', { 'key': 'sign-in', 'aria-label': 'Sign in' }, h('h2', 'Sign in'), news(signing), session === null && form('sign-in',
    h('p', prose('Enter your token from `http.tokens-file`. It is stored in a session cookie that scripts cannot read.')),
    h('div.fields', field('token', ['Token', ''], '', { type: 'password', required: '' }), h('div', button('Sign in', 'sign-in', 'main')))));
}

const signOut = () => ask('session', undefined, 'DELETE').finally(() => location.reload());

operations = {
  link: (pipeline, state) => address(pipeline, 'list', { state }),
  tabs: () => session && h('div.row.tabs', { key: 'tabs' },
    tab('Pipelines', '#', !here), tab('Dead letters', address(here?.pipeline ?? session.pipelines[0], 'list'), here),
    h('span.soft', `${session.name}, ${session.role}`), session.tokens && h('button', { onclick: signOut }, 'Sign out')),
  /** `null` where the pipelines are to be shown. */
  view: () => session ? here && lettersView(here) : signInView(),
  start() {
    addEventListener('hashchange', arrive);
    addEventListener('submit', event => {
      event.preventDefault();
      FORMS[event.target.dataset.does](filled(new FormData(event.target)), event.submitter?.value, here);
    });
    // A preview is of the options that it was made with.
    addEventListener('input', ({ target }) => {
      if (!(here?.view in ACTIONS) || target.name === 'ticket') return;
      Object.assign(here, { preview: null, edits: (here.edits ?? 0) + 1 });
      render();
    });
    enter();
  },
};
