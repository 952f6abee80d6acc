/** The dead letters that match a filter, as pages or as groups. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { post } from '../api';
import { count, plural, sum } from '../format';
import { useParties } from '../records/party';
import { type Place, lettersAddress } from '../route';
import { useSelection } from '../selection';
import { useRole } from '../session';
import { TaskStatus, useLoad } from '../task';
import { Age, Bar, Figure, Grid, ROWS, Wraps } from '../ui';
import { COMMON_ACTIONS } from './actions';
import { filterOf } from './filter';
import { CloseAsStale, Overtaken, SendAnyway, shortOvertaken } from './overtaken';
import { CaseLink, LettersTable, StateBadge } from './table';

const PAGE_ROWS = 50;

const GROUP_KINDS = {
  'tenant': 'Tenant', 'source-topic': 'Source topic', 'detail': 'Reason and error text', 'reason': 'Reason', 'last-failure': 'Last failure',
  'class': 'Class', 'origin': 'Origin', 'schema-id': 'Schema id', 'overtaken': 'Overtaken',
};

const Nothing = ({ query }: Pick<Place, 'query'>): VNode =>
  <p class="nothing">{Object.keys(query).length ? 'Nothing matches.' : 'No dead letter needs an operator.'}</p>;

export function List({ pipeline, query }: Place): VNode {
  const load = (after?: string) => post(pipeline, 'dead-letters/list', { filter: filterOf(query), rows: PAGE_ROWS, after });
  const [page, task, setPage] = useLoad(() => load());
  const [cursors, setCursors] = useState<string[]>([]);
  const [selection, may] = [useSelection(), useRole()];
  const status = <TaskStatus task={task} replies={[page]} />;
  if (!page) return <>{status}</>;

  const { letters, without_evidence: lost, more, unread, next } = page;
  const ids = [...letters.map(letter => letter.case), ...lost];
  if (!ids.length && !cursors.length) return <>{status}<Nothing query={query} /></>;
  const name = (id: string): VNode => <>{selection.box(`Select ${id}`, [id])}<CaseLink pipeline={pipeline} id={id} /></>;
  const turn = (label: string, wanted: string[]): VNode => <button onClick={() => task.run(async () => {
    setPage(await load(wanted.at(-1)));
    setCursors(wanted);
  })}>{label}</button>;
  const before = cursors.length * PAGE_ROWS;
  const total = before + ids.length + more;
  const selected = selection.ids.length;
  const chosen = selected ? { cases: selection.ids.join(' ') } : query;
  const overtaken = letters.filter(letter => letter.overtaken);
  return <>
    {status}
    <div class="row actions">
      <b>{selected ? `${count(selected)} selected:` : `All ${unread ? '' : `${count(total)} `}${query.group ? 'in this group' : 'that match'}:`}</b>
      {Object.entries(COMMON_ACTIONS).map(([view, { label, role }]) =>
        may(role) && <a href={lettersAddress(pipeline, view, chosen)}>{label}</a>)}
      {selected > 0 && <button onClick={selection.clear}>Clear the selection</button>}
    </div>
    {overtaken.length > 0 && <Overtaken text={`${plural(overtaken.length, 'case')} on this page ${overtaken.some(letter => letter.overtaken !== 'yes') ? 'may be' : overtaken.length === 1 ? 'is' : 'are'} overtaken`}>
      <SendAnyway pipeline={pipeline} query={chosen} /><CloseAsStale pipeline={pipeline} query={chosen} />
      <small>Each applies to the overtaken cases among {selected ? 'the selected ones' : 'all that match'}.</small>
    </Overtaken>}
    <div class="row apart">
      <label class="row">{selection.box('Select this page', ids)}Select this page</label>
      <div class="row">
        <span class="soft">{ids.length ? `${count(before + 1)}–${count(before + ids.length)}` : 'No more'} of {unread > 0 && 'at least '}{count(total)}</span>
        {cursors.length > 0 && turn('Newer', cursors.slice(0, -1))}{next && turn('Older', [...cursors, next])}
      </div>
    </div>
    <LettersTable title="Dead letters, the newest first" letters={letters} name={name} scope={{ address: wanted => lettersAddress(pipeline, 'list', wanted), query }} />
    {lost.length > 0 && <Grid title="Cases whose dead letter was deleted" rows={lost} columns={{ Case: name, State: () => <StateBadge state="evidence-lost" /> }} />}
  </>;
}

export function Groups({ pipeline, query }: Place): VNode {
  const [found, task] = useLoad(() => post(pipeline, 'dead-letters/groups', { filter: filterOf(query) }));
  const hasSources = useParties().includes('source_topic');
  const members = (id: string): string => lettersAddress(pipeline, 'list', { ...query, group: `${query.group ?? ''} ${id}`.trim() });
  return <>
    <TaskStatus task={task} replies={[found]} />
    {found && (!found.total ? <Nothing query={query} /> : <>
      <p class="large"><Figure n={found.total} word={found.total === 1 ? 'dead letter' : 'dead letters'} href={lettersAddress(pipeline, 'list', query)} /></p>
      <small>Choose a group to list, replay, claim, close or export its dead letters.</small>
      {Object.entries(GROUP_KINDS).map(([kind, title]) => {
        const groups = found.by[kind] ?? [];
        const label = (name: string): string => kind === 'overtaken' ? shortOvertaken(name) : name;
        return groups.length > (kind === 'source-topic' && !hasSources ? 1 : 0) && <div class="grouped">
          <Grid title={`By ${title.toLowerCase()}`} rows={groups.slice(0, ROWS)} columns={{
            [title]: of => <Wraps>{of.id ? <a href={members(of.id)}>{label(of.name)}</a> : label(of.name)}</Wraps>,
            Count: of => <>{count(of.count)}<Bar whole={found.total} solid={of.count} /></>,
            First: of => <Age at={of.first} />, Last: of => <Age at={of.last} />, Example: of => <CaseLink pipeline={pipeline} id={of.example} />,
          }} />
          {groups.length > ROWS && <small>{count(found.total - sum(groups.slice(0, ROWS), of => of.count))} are not in these {ROWS} groups.</small>}
        </div>;
      })}
    </>)}
  </>;
}
