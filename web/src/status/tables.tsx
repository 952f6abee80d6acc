/** The tables of source topics, partitions and lanes, which are collapsed at first. */

import type { VNode } from 'preact';
import type { PipelineLag, Schemas } from '../api';
import { count, plural, span, when } from '../format';
import { useRowPages } from '../paging';
import { type Columns, Prose, ROWS, atMost, marked } from '../ui';
import { dueText } from './numbers';

interface TableProps<Row> {
  title: string;
  pipeline: string;
  summary: string;
  rows: Row[];
  /** The first one names a row. */
  columns: Columns<Row>;
  note?: string;
}

function Table<Row>({ title, pipeline, summary, rows, columns, note }: TableProps<Row>): VNode {
  const [shown, pager] = useRowPages(rows, ROWS);
  return <details>
    <summary>{title}<span class="soft"> · {summary}</span></summary>
    <div>
      {rows.length > 0 && <div class="scroll" tabIndex={0} role="group" aria-label={`${title} of ${pipeline}`}>
        <table>
          <thead><tr>{Object.keys(columns).map(head => <th scope="col">{head}</th>)}</tr></thead>
          <tbody>{shown.map(row => <tr>{Object.values(columns).map((cell, place) => place ? <td>{cell(row)}</td> : <th scope="row">{cell(row)}</th>)}</tr>)}</tbody>
        </table>
      </div>}
      {pager}
      {note && <small><Prose text={note} /></small>}
    </div>
  </details>;
}

const NUMBERS: Columns<Schemas['LagNumbers']> = {
  'Due': dueText, 'Due for': of => span(of.due ? of.due_lag_seconds : null), 'Waiting': of => marked(of.waiting, of.waiting_accuracy),
  'Uncommitted': of => count(of.uncommitted), 'Lost': of => count(of.lost), 'Expires': of => when(of.expires_in_seconds),
};

const TROUBLES: Record<Schemas['SourceTrouble'], string> = {
  'records-deleted': 'lost records before they were copied', 'forbidden': 'forbidden', 'missing': 'does not exist', 'deleted': 'deleted',
  'unavailable': 'no leader', 'no-offsets': 'no offsets yet',
};

/** The server has sorted the topics, the worst first. */
export function SourcesTable({ p, sources }: { p: PipelineLag; sources: Schemas['SourcesLag'] }): VNode {
  const rows = sources.topics.map(of => ({ ...of, ...of.uncopied }));
  const [worst] = rows;
  const detail = worst?.trouble ? ` · ${worst.topic}: ${TROUBLES[worst.trouble]}` : worst?.due ? ` · ${worst.topic} is the furthest behind` : '';
  return <Table title="Source topics" pipeline={p.pipeline} rows={rows}
    summary={`${plural(sources.matched, 'topic')}, ${atMost(sources.uncopied.due)} uncopied${detail}`}
    note={`The counts are offsets. To see all topics that lag: \`redrive lag ${p.pipeline} --partitions\``}
    columns={{
      'Topic': of => of.topic, 'Uncopied': of => count(of.due), 'Oldest': of => span(of.due ? of.due_lag_seconds : null), 'Lost': of => count(of.lost),
      'Expires': of => of.retention_risk ? <b class="bad toned">{when(of.expires_in_seconds)}, at risk</b> : when(of.expires_in_seconds),
      'Not copied for': of => span(of.stalled_seconds || null), 'Trouble': of => of.trouble ? TROUBLES[of.trouble] : '–',
    }} />;
}

export function PartitionsTable({ p }: { p: PipelineLag }): VNode {
  const delay = (of: Schemas['LagNumbers']): number => Math.max(of.due_lag_seconds ?? 0, of.stalled_seconds, of.pinned_seconds);
  const rows = p.lanes
    .flatMap(({ lane, partitions }) => partitions.filter(of => of.lost + of.due + of.waiting + of.uncommitted > 0).map(of => ({ ...of, name: `${lane} / ${of.partition}` })))
    .sort((a, b) => b.lost - a.lost || delay(b) - delay(a) || b.due - a.due || b.uncommitted - a.uncommitted || b.waiting - a.waiting);
  const [worst] = rows;
  const field = (['lost', 'due', 'uncommitted'] as const).find(field => worst?.[field]);
  return <Table title="Worst partitions" pipeline={p.pipeline} rows={rows}
    summary={worst && field ? `${worst.name} has ${field === 'due' ? marked(worst.due, worst.due_accuracy) : atMost(worst[field])} ${field}` : 'all are caught up'}
    note="Counts with ≤ are offsets."
    columns={{
      'Topic / partition': of => of.name, ...NUMBERS, 'No commit for': of => span(of.stalled_seconds || null),
      'Committed': of => of.committed ?? 'none', 'Worker': of => p.workers.find(worker => worker.tasks.includes(of.partition))?.name ?? 'none',
    }} />;
}

export function LanesTable({ p }: { p: PipelineLag }): VNode {
  return <Table title="Topics" pipeline={p.pipeline} summary={plural(p.lanes.length, 'topic')} rows={p.lanes}
    note={`Counts with ≤ are offsets. Classic lag is what other tools show for the group \`${p.group}\`: it includes retries that are not due yet.`}
    columns={{ 'Topic': of => of.lane, ...NUMBERS, 'Lateness': of => span(of.lateness_seconds), 'Classic lag': of => count(of.classic), 'Name in Kafka': of => of.topic }} />;
}
