/** Shows why keys are held, and skips missing versions. */

import type { VNode } from 'preact';
import { type ScanControl, type Schemas, post, scan } from '../api';
import { count, plural, span } from '../format';
import { GiveUpBacklog } from '../letters/stop';
import { Failure, Key, reasonOf } from '../letters/table';
import { Pager } from '../paging';
import { type Place, type Query, lettersAddress, recordsAddress } from '../route';
import { useRole } from '../session';
import { TaskStatus, usePages } from '../task';
import { Age, Facts, Grid, Message, ServerText, Wraps } from '../ui';
import { Confirmation } from './confirmation';
import { Filters, PartyGroups, useParties, usePartyColumns } from './party';
import { OriginLink } from './search';

type KeyState = Schemas['KeyState'];

interface RowProps {
  pipeline: string;
  state: KeyState;
}

export function Keys({ pipeline, query }: Place): VNode {
  const request = { key: query.key, tenant: query.tenant, source_topic: query.source_topic };
  const load = (more: object) => (after: string | undefined, control: ScanControl) => scan(pipeline, 'keys/list', { ...request, ...more, after }, control);
  const { page: found, task, position, reload } = usePages(load({}), page => page.keys.length);
  const isPaged = Boolean(position.previous ?? position.next);
  const rows = found?.keys ?? [];
  const scope = { address: (wanted: Query) => recordsAddress(pipeline, 'keys', wanted), query };
  const [may, parties] = [useRole(), usePartyColumns(rows, scope)];
  const hasSources = useParties(rows).includes('source_topic');
  return <>
    <Filters {...scope} terms={{ key: ['Order key', ''] }} common={['key']} />
    <TaskStatus task={task} replies={[found]} />
    {found && !rows.length && !isPaged && <p class="nothing">
      {query.key ? 'This key has no state.' : Object.keys(query).length ? 'Nothing matches.' : 'No record is held, and no key is blocked by a record in a tier.'}
    </p>}
    {found?.blockers_error && <Message tone="warn" text="Some of the retries and dead letters that keys wait for could not be read" hint={found.blockers_error} />}
    {found?.masked && rows.length > 0 && <div class="row">
      <small>Versions are hidden, and so are keys that may repeat a masked field. With a mask, only an admin can unmask them, which is audited. A key from the value requires the operator role.</small>
      {may('admin') && <button onClick={() => reload(load({ unmask: true }))}>Unmask</button>}
    </div>}
    <PartyGroups rows={rows} scope={scope} isPartial={isPaged} />
    <Pager position={position} total={found && query.tenant == null ? position.before + position.shown + found.more : undefined} />
    {rows.length > 0 && <Grid<KeyState> title="Held keys, the oldest first" rows={rows} columns={{
      'Key': of => <>
        {of.key == null ? <i class="soft">hidden</i> : <Key view={of.key} />}
        <small>task {of.partition}{of.applied_version && `, at version ${of.applied_version}`}</small>
      </>,
      ...parties,
      'Held': of => <Held pipeline={pipeline} state={of} />,
      'Blocked by': of => <Cause pipeline={pipeline} state={of} hasSources={hasSources} />,
      'Next attempt': ({ blocker }) => blocker?.next_attempt_at == null ? '–' : <Age at={blocker.next_attempt_at} />,
      'Actions': of => <Actions pipeline={pipeline} state={of} />,
    }} />}
  </>;
}

function Held({ pipeline, state: { held, held_count, key } }: RowProps): VNode {
  return !held.length ? <>{plural(held_count, 'record')}</> : <details class="fold">
    <summary>{plural(held_count, 'record')}<small>the first <Age at={Math.min(...held.map(of => of.since))} /></small></summary>
    <ul class="behind">
      {held.map(({ origin, version, since }) =>
        <li>{origin && <OriginLink pipeline={pipeline} origin={origin} />}<small>{version && `version ${version}, `}<Age at={since} /></small></li>)}
      {held_count > held.length && <li class="soft">and {count(held_count - held.length)} more
        {key != null && <>: <a href={recordsAddress(pipeline, 'search', { text: key, since: 'all retained' })}>search for this key</a></>}
      </li>}
    </ul>
  </details>;
}

function Cause({ pipeline, state: { blocker, waiting, dead, stop, held: [first] }, hasSources }: RowProps & { hasSources: boolean }): VNode {
  // With `sources`, the state names a record by its position in the input topic, which is no origin.
  const position = waiting[0] ?? dead;
  const origin = blocker?.origin ?? (hasSources ? null : position);
  return <>
    {blocker ? <Failure reason={reasonOf(blocker)} note={`${blocker.class}, ${plural(blocker.attempt, 'attempt')}`} detail={blocker.detail} /> : <Wraps>{!stop && first && <ServerText text={first.why} />}</Wraps>}
    <Wraps>
      {stop && <small>stopped <Age at={stop.since} /> by case {stop.case}</small>}
      {origin ? <small>record <OriginLink pipeline={pipeline} origin={origin} /></small> : position && <small>input position {position}</small>}
      {first?.gap_left_ms != null && <small>the gap times out after at most {span(first.gap_left_ms / 1000)}</small>}
    </Wraps>
  </>;
}

function Actions({ pipeline, state: { blocker, stop, held_count, skip_to: to, key_base64, partition, source_topic } }: RowProps): VNode {
  const may = useRole();
  const records = blocker?.next_attempt_at != null && may('operator') && blocker.record;
  const id = stop?.case ?? blocker?.case;
  const act = (label: string, view: string, query: Query): VNode => <a class="button" href={recordsAddress(pipeline, view, query)}>{label}</a>;
  return <div class="acts">
    {records && <>{act('Retry now', 'expedite', { records })}{act('Cancel', 'cancel', { records })}</>}
    {id && <a class="button" href={lettersAddress(pipeline, 'case', { id })}>Open the case</a>}
    {stop && held_count > 0 && <GiveUpBacklog pipeline={pipeline} id={stop.case} />}
    {to && (may('admin') ? act(`Skip to version ${to}`, 'skip', { key: `base64:${key_base64}`, partition: `${partition}`, to, ...source_topic && { source_topic } })
      : <small>An admin can skip to version {to}.</small>)}
  </div>;
}

/** The text of a key that is given as `base64:…`, if it has one. */
function keyText(key: string): string {
  try {
    const [, coded] = key.split(/^base64:/);
    return coded == null ? key : new TextDecoder('utf-8', { fatal: true }).decode(Uint8Array.from(atob(coded), byte => byte.charCodeAt(0)));
  } catch {
    return key;
  }
}

export function Skip({ pipeline, query: { key = '', to = '', partition, source_topic } }: Place): VNode {
  const request = { source_topic, key, to, partition: partition ? Number(partition) : null };
  return <Confirmation<Schemas['SkipPreview']> pipeline={pipeline} role="admin"
    preview={() => post(pipeline, 'keys/skip', request)}
    apply={(_, ticket) => post(pipeline, 'keys/skip', { ...request, ticket, yes: true })}
    label={({ too_low }) => !too_low && `Skip to ${to}`}
    done={() => `The versions up to ${to} count as applied.`}>
    {preview => <>
      <p>The versions of <code>{keyText(key)}</code> up to {to} would count as applied. One that arrives later is stale.</p>
      <Facts rows={[
        ['Task', `${preview.partition}`],
        ['Discarded', plural(preview.held_and_skipped, 'held record')],
        ['Held behind that version', plural(preview.held_behind, 'record')],
      ]} />
      {preview.too_low && <Message tone="warn" text="A later version is already applied" />}
    </>}
  </Confirmation>;
}
