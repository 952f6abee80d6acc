// --- Dead letters: a part of the script of page.html, on the listener for operations (docs/admin-http.md) ---
// Rights are the server's to judge: what a role may not do is only not offered. What records hold becomes text nodes, never markup.

const POLL_MS = 1000;
/** So much of a value or header is shown. */
const LONGEST_TEXT = 20000;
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
  'reason': ['Reason', 'http-422'], 'since': ['Since', '2h'], 'key': ['Key', ''], 'detail-matches': ['Detail matches', 'a pattern'],
  'until': ['Until', '30m'], 'origin': ['Origin', 'topic/3/10-20'], 'event-id': ['Event id', ''], 'operation-id': ['Operation id', ''],
  'header': ['Header', 'name=value'], 'attempts': ['Attempts', '3-'], 'version': ['Version', ''], 'schema-id': ['Schema id', ''],
  'owner': ['Claimed by', ''], 'replayed-by': ['Replay id', ''], 'cases': ['Case', 'topic/3/17#1'],
};
const OPTIONS = {
  'rate': ['Rate', '20/s'], 'canary': ['Canary', '50'], 'stop-after-failures': ['Stop after failures', '5'],
  'stop-at-failure-rate': ['Stop at failure rate', '2%'], 'limit': ['Only the oldest', '1000'], 'expect': ['Expect', 'recovered=1200'],
  'to': ['Wait in tier', 'retry.5s'],
};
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
    [name, ['header', 'cases'].includes(name) ? [text] : NUMERIC.includes(name) && /^-?\d{1,15}$/.test(text) ? Number(text) : text]));
}

// --- Asking ---

/** The answer; throws the server's words where nothing was done. */
async function ask(path, body, method = body ? 'POST' : 'GET') {
  const response = await fetch(path, { method, headers: { 'content-type': 'application/json' }, body: body && JSON.stringify(body) })
    .catch(() => { throw new Error(`The server has not answered${body?.yes ? ': this may have been done or not' : ''}`); });
  const answer = await response.json().catch(() => ({ error: `The answer cannot be read (status ${response.status})` }));
  if (response.status === 401) session = null;
  if (!response.ok || answer?.error) throw Object.assign(new Error(answer.error), { hint: answer.hint });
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
  list: place => operate(place, 'ls', { filter: typed(place.query, TERMS), rows: place.rows }),
  groups: place => operate(place, 'groups', { filter: typed(place.query, TERMS) }),
  case: place => operate(place, 'show', { case: place.query.id ?? '', ...place.sight }),
  replay: async () => null,
  jobs: place => operate(place, 'jobs'),
  job: place => operate(place, `jobs/${encodeURIComponent(place.query.id)}`),
};

const find = async place => { place.found = await FINDS[place.view](place); };
const hasEnded = job => ['done', 'stopped', 'cancelled'].includes(job.state);

function arrive() {
  const [, pipeline, view, query] = /^#letters\/([^/]*)\/(\w+)\??(.*)$/.exec(location.hash) ?? [];
  const known = session?.pipelines.find(name => encodeURIComponent(name) === pipeline);
  const place = here = known && Object.hasOwn(FINDS, view)
    ? { hash: location.hash, pipeline: known, view, query: filled(new URLSearchParams(query)), rows: 50 } : null;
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
    place.done = first.result === 'obeyed' ? ['good', `Done: ${first.words || verb}`]
      : ['warn', `Not done yet, ${first.result}: ${first.words}. \`redrive answer ${first.request}\` tells what becomes of it.`];
  }),
  'replay': (fields, step, place) => work(place, async () => {
    const filter = typed(place.query, TERMS);
    const options = { ...typed(fields, OPTIONS), verified: 'verified' in fields, all: !Object.keys(filter).length };
    const edits = place.edits;
    if (step !== 'start') {
      const found = await operate(place, 'replay', { filter, options });
      place.found = place.edits === edits ? found : null;
      return;
    }
    // No more than were shown, whatever has died since.
    const job = await operate(place, 'replay', { filter, options: { ...options, limit: place.found.preview.to_send }, ticket: fields.ticket, yes: true });
    location.hash = address(place.pipeline, 'job', { id: job.id });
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
    : h('input', { id, name, value, placeholder: choices, spellcheck: false, ...more }));
}

const told = (tone, words, hint) => h(`p.told.${tone}`, h('b.toned', prose(words)), hint && h('small', prose(hint)));

function news({ problem, stale, done, busy }) {
  return h('div', { key: 'news', role: 'status' },
    problem ? told('bad', problem.message, problem.hint)
      : stale ? told('warn', `Not live. ${stale.message}`, 'What you see may no longer be true.')
        : done ? told(...done) : busy && h('p.soft', 'Asking…'));
}

function grid(title, rows, columns) {
  const [name, ...cells] = Object.values(columns);
  return h('div.scroll', { 'key': title, 'tabindex': 0, 'role': 'group', 'aria-label': title }, h('table.texts',
    h('thead', h('tr', Object.keys(columns).map(head => h('th', { scope: 'col' }, head)))),
    h('tbody', rows.map(row => h('tr', h('th', { scope: 'row' }, name(row)), cells.map(cell => h('td', cell(row))))))));
}

const facts = rows => h('dl.facts', rows.filter(([, value]) => value != null && value !== '').map(([name, value]) => [h('dt', name), h('dd', value)]));

/** Absent, empty, binary and hidden stay apart. */
function bytes(shown) {
  if (shown == null || shown === '' || shown.hidden) return h('i.soft', shown == null ? 'absent' : shown.hidden ?? 'empty');
  const text = shown.b64 == null ? shown.masked ?? shown : `base64:${shown.b64}`;
  return [h('code', text.length > 400 ? { tabindex: 0 } : {}, text.slice(0, LONGEST_TEXT)),
    text.length > LONGEST_TEXT && h('i.soft', ` and ${count(text.length - LONGEST_TEXT)} more characters`)];
}

const caseLink = id => h('a', { href: to('case', { id }) }, id);

function filterForm({ query }) {
  const fields = Object.entries(TERMS).map(([name, kind]) => field(name, kind, query[name] ?? (name === 'state' && (query.cases || query['replayed-by']) ? 'any' : '')));
  const isUsed = Object.keys(TERMS).slice(6).some(name => name in query);
  return h('div', { key: 'filter' },
    h('form', { 'data-does': 'filter', 'autocomplete': 'off' },
      h('div.part', h('div.fields', fields.slice(0, 6), h('div', button('Find', 'find', 'main')))),
      h('details', isUsed ? { open: '' } : {}, h('summary', 'More filters'), h('div.fields', fields.slice(6)))));
}

function listView(place) {
  const { letters, without_evidence: lost, more, unread } = place.found;
  const longer = () => work(place, () => find(Object.assign(place, { rows: 500 })));
  return [
    letters.length + lost.length === 0 && h('p', 'Nothing matches.'),
    letters.length > 0 && grid('Dead letters, the newest first', letters, {
      'Case': of => caseLink(of.case), 'State': of => [stateBadge(of.state), of.owner && ` ${of.owner}`], 'Written': of => time(of.at),
      'Class': of => of.class, 'Reason': of => of.reason, 'Attempts': of => count(of.attempts), 'Key': of => bytes(of.key), 'Detail': of => of.detail,
    }),
    lost.length > 0 && grid('Cases without evidence', lost, { 'Case': caseLink, 'State': () => stateBadge('evidence-lost') }),
    more + unread > 0 && h('div.row', h('span.soft', unread ? `Up to ${count(more + unread)} older ones are not shown.` : `${count(more)} older ones are not shown.`),
      place.rows < 500 && h('button', { onclick: longer }, 'Show up to 500')),
  ];
}

/** The terms that choose one group. A fingerprint has `#` for each word with a digit. */
function narrowed(kind, name) {
  if (kind !== 'detail') return { [kind]: name };
  const [reason, ...print] = name.split(': ');
  return { reason, 'detail-matches': `^${print.join(': ').replace(/[\\.+*?()|[\]{}^$]/g, '\\$&').replaceAll('#', '\\S+')}` };
}

function groupsView({ query, found: { total, by } }) {
  if (!total) return h('p', 'Nothing matches.');
  const kinds = { 'detail': 'Reason and detail', 'reason': 'Reason', 'class': 'Class', 'origin': 'Origin', 'schema-id': 'Schema id' };
  return [h('p.large', figure(total, total === 1 ? 'dead letter' : 'dead letters')), Object.entries(kinds).map(([kind, title]) => {
    const rest = total - sum(by[kind].slice(0, ROWS), of => of.count);
    return by[kind].length > 0 && [grid(`By ${title.toLowerCase()}`, by[kind].slice(0, ROWS), {
      [title]: of => of.name === '(others)' ? of.name : h('a', { href: to('list', { ...query, ...narrowed(kind, of.name) }) }, of.name),
      Count: of => [count(of.count), bar(total, of.count)], First: of => time(of.first), Last: of => time(of.last), Example: of => caseLink(of.example),
    }), by[kind].length > ROWS && h('small', `${count(rest)} are not in these ${ROWS} groups.`)];
  })];
}

function caseView(place) {
  const { case: id, state: words, letter, applied_version: applied, team, runbook, timeline } = place.found;
  const state = letter?.state ?? /^[a-z-]*/.exec(words)[0];
  const reveal = (label, sight) => h('button', { key: label, onclick: () => work(place, () => find(Object.assign(place, { sight }))) }, label);
  const [own, foreign] = [true, false].map(is => letter?.headers.filter(([name]) => name.startsWith('redrive-') === is));
  const headers = all => facts(all.map(([name, value]) => [name || '""', bytes(value)]));
  return [
    h('div.row', h('h3', { style: 'margin: 0' }, id), stateBadge(state), words !== state && h('span', prose(words))),
    (team || runbook) && h('small', charge(team, runbook)),
    may('operator') && changeForm(id, state),
    letter ? [
      facts([['Failure', `${letter.class} ${letter.reason}, after ${plural(letter.attempts, 'attempt')}`], ['Detail', letter.detail && h('code', letter.detail)],
        ['Event id', letter.event_id], ['Operation id', letter.operation_id],
        ['Version', letter.version != null ? `${letter.version}; applied is ${applied ?? 'none'}` : null], ['Schema id', letter.schema_id],
        ['Replayed', letter.replays ? plural(letter.replays, 'time') : null],
        ['Replay', letter.replay_id && h('a', { href: to('job', { id: letter.replay_id }) }, letter.replay_id)],
        ['Stands at', letter.place], ['Key', bytes(letter.decoded_key ?? letter.key)], ['Value', letter.payload_ref ? `only in the source, at ${letter.payload_ref}` : bytes(letter.decoded_value ?? letter.value)],
        ['Not decoded', letter.not_decoded]]),
      h('div.row', { key: 'sight' }, !may('operator') ? h('small', 'Values are for operators.')
        : [place.sight ? reveal('Hide values', undefined) : reveal('Show values', { values: true }),
          may('admin') && place.sight?.values && [reveal('Unmask', { unmask: true }), h('small', 'Unmasking is noted in the audit.')]]),
      foreign.length > 0 && [h('h3', 'Headers'), headers(foreign)],
    ] : h('p.soft', 'Retention has deleted its dead letter.'),
    h('h3', 'Time line'),
    h('ol.story', timeline.map(({ at, place, what }) => h('li', h('small', `${time(at)} · ${place}`), what))),
    own?.length > 0 && h('details', { key: 'own' }, h('summary', { style: 'padding-left: 0' }, 'Headers of redrive'), headers(own)),
  ];
}

function changeForm(id, state) {
  const isFree = ['open', 'claimed', 'evidence-lost'].includes(state);
  if (state === 'recovered') return null;
  return form('change',
    h('div.fields', field('ticket', ['Ticket', 'OPS-1234']), isFree && [
      field('lease', ['Claim for', '1h']), field('as', ['Close as', CLOSED]), field('note', ['Note', 'why it is closed']),
      /later versions/.test(here.problem?.message) && field('followers', ['Its later versions', ['keep-blocked', ...may('admin') ? ['skip-version'] : []]])]),
    // Enter in a field presses the first button, unless that is disabled: here it is to do nothing.
    h('div.row', h('button', { disabled: '', hidden: '' }),
      isFree ? [button('Claim', 'claim'), state === 'claimed' && button('Release', 'release'), button('Close', 'close')] : button('Reopen', 'reopen'),
      ['open', 'claimed'].includes(state) && h('a', { href: to('replay', { cases: id }) }, 'Replay it')));
}

function replayView({ query, found }) {
  if (!may('operator')) return h('p.soft', 'Replays are for operators.');
  const terms = Object.keys(TERMS).filter(name => name in query).map(name => `${name} = ${query[name]}`);
  const { preview, why } = found ?? {};
  const [refusal, hint] = preview?.refusal?.split('\nhint: ') ?? [];
  return form('replay',
    h('p', terms.length ? ['Of the dead letters with ', h('code', terms.join(', '))] : h('b', 'Of all dead letters that await a person'), '. ',
      h('a', { href: to('list', query) }, 'Change the filter')),
    h('div.fields', field('ticket', ['Ticket', 'OPS-1234']), Object.entries(OPTIONS).map(([name, kind]) => field(name, kind))),
    h('label.row', h('input', { type: 'checkbox', name: 'verified' }), h('span', { style: 'flex: 1' }, prose('It was checked by hand that the work of those of class `unknown` was not done'))),
    h('div', button('Preview', 'preview', preview ? '' : 'main')),
    preview && h('div.spaced', { key: 'preview' }, h('h3', 'Preview: nothing is sent yet'),
      h('p.large', figure(preview.to_send, `of ${count(preview.matched)} would be sent`)),
      facts([['Groups', counts(preview.groups)], ['To', preview.destination],
        ['Rate', preview.rate == null ? 'as fast as they are handled' : `${rate(preview.rate)}, for about ${span(preview.seconds)}`],
        ['Foreseen', counts(preview.foreseen)], ['Replayed before', preview.replayed_before ? count(preview.replayed_before) : null],
        ['Left out', counts(preview.left_out, word => `as ${why[word]}`)]]),
      refusal ? told('warn', refusal, hint) : h('div', button(`Replay ${count(preview.to_send)}`, 'start', 'main'))));
}

const jobBadge = job => stateBadge(job.state, job.state === 'done' ? job.success ? 'good' : 'bad' : undefined);

function jobsView({ found: { jobs } }) {
  return !jobs.length ? h('p', 'There has been no replay.') : grid('Replays', jobs, {
    Replay: of => h('a', { href: to('job', { id: of.id }) }, of.id), State: jobBadge, Sent: of => `${count(of.sent)} of ${count(of.planned)}`,
    Results: of => counts(of.results) || '–', Begun: of => time(of.started), By: of => of.by, Ticket: of => of.ticket ?? '–',
  });
}

function jobView({ found: job }) {
  const ended = job.sent - job.under_way;
  const verbs = { running: ['Pause', 'pause'], paused: ['Resume', 'resume'], interrupted: ['Go on here', 'go-on'] };
  const lines = all => all.length ? h('ul', all.map(line => h('li', prose(line)))) : null;
  return [
    h('div.row', h('h3', { style: 'margin: 0' }, job.id), jobBadge(job),
      h('span', prose(job.why ?? (job.state === 'interrupted' ? 'no process runs it' : job.state === 'done' && !job.success ? 'not as expected' : '')))),
    h('div', h('p.large', figure(job.sent, `of ${count(job.planned)} sent`), ' · ', figure(ended, 'ended'), ' · ', figure(job.under_way, 'under way')),
      bar(job.planned, ended, job.under_way)),
    facts([['Results', counts(job.results) || 'none yet'], ['Not as expected', lines(job.differences)], ['Troubles', lines(job.troubles)],
      ['Not sent', hasEnded(job) && job.planned > job.sent ? count(job.planned - job.sent) : null], ['Left out', counts(job.left_out)],
      ['Rate', job.rate == null ? 'as fast as they are handled' : rate(job.rate)], ['Filter', h('code', job.filter.join(' ') || 'all')],
      ['Begun', `${time(job.started)} by ${job.by}${job.ticket ? `, ticket ${job.ticket}` : ''}`]]),
    may('operator') && !hasEnded(job) && form('steer',
      h('div.fields', field('rate', ['New rate', '20/s']), h('div', button('Set the rate', 'rate'))),
      h('div.row', button(...verbs[job.state]), button('Cancel', 'cancel'), h('small', 'What was sent is not undone.'))),
    h('p', h('a', { href: to('list', { 'replayed-by': job.id }) }, 'Its cases')),
  ];
}

const VIEWS = { list: listView, groups: groupsView, case: caseView, replay: replayView, jobs: jobsView, job: jobView };
const tab = (label, href, isHere) => h('a', { href, ...isHere && { 'aria-current': 'page' } }, label);

function lettersView(place) {
  const { pipeline, view, query, found } = place;
  const isFiltered = ['list', 'groups', 'replay'].includes(view);
  const views = [['List', 'list'], ['Groups', 'groups'], ...isFiltered && may('operator') ? [['Replay these', 'replay']] : [], ['Replays', 'jobs']];
  return h('section.card', { 'key': 'letters', 'aria-label': `Dead letters of ${pipeline}` },
    h('div.part.row.apart', h('h2', h('span.soft', 'Dead letters of '), pipeline),
      h('div.row.tabs', views.map(([label, name]) => tab(label, to(name, isFiltered && name !== 'jobs' ? query : {}), name === view)))),
    session.pipelines.length > 1 && h('div.part.row.tabs', session.pipelines.map(name => tab(name, address(name, 'list'), name === pipeline))),
    // By its address: what was typed at another is not to stay in the fields.
    ['list', 'groups'].includes(view) && { ...filterForm(place), key: `filter ${place.hash}` },
    h('div.part.spaced', { key: place.hash }, news(place), (found || view === 'replay') && VIEWS[view](place)));
}

function signInView() {
  return h('section.card.part.spaced', { 'key': 'sign-in', 'aria-label': 'Sign in' }, h('h2', 'Sign in'), news(signing), session === null && form('sign-in',
    h('p', prose('With your token of `http.tokens-file`. The browser keeps it until it is closed, where no script can read it.')),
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
      if (here?.view !== 'replay' || target.name === 'ticket') return;
      Object.assign(here, { found: null, edits: (here.edits ?? 0) + 1 });
      render();
    });
    enter();
  },
};
