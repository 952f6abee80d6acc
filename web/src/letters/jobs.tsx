/** Follows and controls replay jobs. */

import type { VNode } from 'preact';
import { useRef, useState } from 'preact/hooks';
import { type Schemas, get, post } from '../api';
import { Button, Field, Form } from '../form';
import { count, counts, rate } from '../format';
import { plain } from '../records/words';
import { type Place, type Query, lettersAddress } from '../route';
import { useRole } from '../session';
import { type Task, TaskStatus, useLoad, usePolling } from '../task';
import { Age, Bar, Facts, Figure, Grid, Prose, Wraps } from '../ui';
import { queryOf } from './filter';
import { CloseAsStale, Overtaken, SendAnyway, areOvertaken } from './overtaken';
import { StateBadge } from './table';

const POLL_MS = 1000;

const COMMANDS = ['pause', 'resume', 'take-over', 'cancel'] as const;
/** The label and the command that continue or pause a job in each state that is not final. */
const MAIN_COMMAND: Partial<Record<Schemas['JobState'], [string, typeof COMMANDS[number]]>> = {
  running: ['Pause', 'pause'], paused: ['Resume', 'resume'], interrupted: ['Resume here', 'take-over'],
};

/** Loads data, and reloads it while it `mayChange`. */
function useFollowed<T>(load: () => Promise<T>, mayChange: (data: T) => boolean): [T | undefined, Task, (data: T) => void, Error | undefined] {
  const [data, task, setData] = useLoad(load);
  const [error, setError] = useState<Error>();
  const latest = useRef(data);
  latest.current = data;
  usePolling(POLL_MS, () => data != null && mayChange(data) && !task.isBusy && load().then(loaded => {
    setError(undefined);
    // The reply to a command that was sent meanwhile is newer.
    if (latest.current === data) setData(loaded);
  }, setError));
  return [data, task, setData, error];
}

const JobBadge = ({ job }: { job: Schemas['Job'] }): VNode =>
  <StateBadge state={job.state} tone={job.state === 'done' ? job.success ? 'good' : 'bad' : undefined} />;

export function Jobs({ pipeline }: Place): VNode {
  const [found, task, , error] = useFollowed(() => get(pipeline, 'jobs'), () => true);
  return <>
    <TaskStatus task={task} replies={[found]} pollError={error} />
    {found && (!found.jobs.length ? <p class="nothing">No replays yet.</p> : <Grid title="Replays" rows={found.jobs} columns={{
      Replay: of => <a href={lettersAddress(pipeline, 'job', { id: of.id })}>{of.id}</a>, State: of => <JobBadge job={of} />,
      Sent: of => `${count(of.sent)} of ${count(of.planned)}`, Results: of => <Wraps>{counts(of.results, plain) || '–'}</Wraps>,
      Started: of => <Age at={of.started} />, By: of => of.by, Ticket: of => of.ticket ?? '–',
    }} />)}
  </>;
}

export function Job({ pipeline, query: { id = '' } }: Place): VNode {
  const [job, task, setJob, error] = useFollowed(() => get(pipeline, 'jobs/{id}', id), job => job.state in MAIN_COMMAND || job.under_way > 0);
  const may = useRole();
  const status = <TaskStatus task={task} replies={[job]} pollError={error} />;
  if (!job) return <>{status}</>;

  const [ended, main] = [job.sent - job.under_way, MAIN_COMMAND[job.state]];
  const lines = (all: string[]): VNode | false => all.length > 0 && <ul>{all.map(line => <li><Prose text={line} /></li>)}</ul>;
  const control = ({ rate = '' }: Query, button: string): void => task.run(async () => {
    const command = COMMANDS.find(command => command === button);
    setJob(await (command ? post(pipeline, `jobs/{id}/${command}`, {}, id) : post(pipeline, 'jobs/{id}/rate', { rate }, id)));
  });
  const why = job.why ?? (job.state === 'interrupted' ? 'no process is running this job' : job.state === 'done' && !job.success && !job.overtaken ? 'not as expected' : '');
  return <>
    {status}
    <div class="row"><h3>{job.id}</h3><JobBadge job={job} /><span><Prose text={why} /></span></div>
    <div>
      <p class="large"><Figure n={job.sent} word={`of ${count(job.planned)} sent`} /> · <Figure n={ended} word="ended" /> · <Figure n={job.under_way} word="in flight" /></p>
      <Bar whole={job.planned} solid={ended} hatched={job.under_way} />
    </div>
    {job.overtaken > 0 && <OvertakenOf pipeline={pipeline} job={job} />}
    <Facts rows={[
      ['Results', counts(job.results, plain) || 'none yet'],
      ['Outcome', lines(job.summary)],
      ['Not as expected', lines(job.differences)],
      ['Problems', lines(job.troubles)],
      ['Not sent', !main && job.planned > job.sent && count(job.planned - job.sent)],
      ['Left out', counts(job.left_out, plain)],
      ['Rate', job.rate == null ? 'as fast as they are handled' : rate(job.rate)],
      ['Filter', <code>{job.filter.join(' ') || 'all'}</code>],
      ['Started', <><Age at={job.started} /> by {job.by}{job.ticket && `, ticket ${job.ticket}`}</>],
    ]} />
    {may('operator') && main && <Form onSubmit={control}>
      <div class="fields"><Field name="rate" kind={['New rate', '20/s']} /><div><Button label="Set the rate" task={task} /></div></div>
      <div class="row">
        <Button label={main[0]} value={main[1]} task={task} /><Button label="Cancel" value="cancel" task={task} />
        <small>Records already sent are not recalled.</small>
      </div>
    </Form>}
    {job.kind !== 'resend' && <p><a href={lettersAddress(pipeline, 'list', { 'replayed-by': job.id })}>Cases in this replay</a></p>}
  </>;
}

/** A replay would not send an edit's value, and a resend has no cases. */
function OvertakenOf({ pipeline, job: { kind, overtaken, filter } }: { pipeline: string; job: Schemas['Job'] }): VNode {
  const query = queryOf(filter);
  const again = <small>To send anyway, repeat the {kind} and choose that in its preview.</small>;
  if (kind === 'resend') return <Overtaken text={`${areOvertaken(overtaken, 'record')}, and not sent`}>{again}</Overtaken>;
  return <Overtaken text={`${areOvertaken(overtaken, 'case')}, and left open`}>
    {!query ? <a class="button" href={lettersAddress(pipeline, 'list', { overtaken: 'true' })}>List all overtaken cases</a>
      : <>{kind === 'replay' && <SendAnyway pipeline={pipeline} query={query} />}<CloseAsStale pipeline={pipeline} query={query} /></>}
    {kind === 'edit' && again}
  </Overtaken>;
}
