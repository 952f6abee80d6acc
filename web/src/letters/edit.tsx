/** Replays one dead letter with a corrected value. */

import type { VNode } from 'preact';
import { post } from '../api';
import { usePreview } from '../preview';
import { TaskStatus, useLoad } from '../task';
import { indented } from './json';
import { JobForm, type JobPreview } from './replay';

export function Edit({ pipeline, id }: { pipeline: string; id: string }): VNode {
  const [found, task] = useLoad(() => post(pipeline, 'dead-letters/show', { case: id, values: true }));
  const preview = usePreview<JobPreview>();
  const { value: bytes, decoded_value: decoded, schema_id } = found?.letter ?? {};
  // The server encodes JSON with the schema of the original.
  const isEncoded = decoded != null && (schema_id != null || typeof bytes === 'object' && bytes != null && 'b64' in bytes);
  const view = (isEncoded ? decoded : bytes) ?? '';
  const isBinary = typeof view === 'object' && 'b64' in view;
  const text = typeof view === 'string' ? view : 'b64' in view ? view.b64 : 'masked' in view ? view.masked : '';
  return <>
    {found && <JobForm pipeline={pipeline} kind="Edit" task={task} preview={preview} filter={() => ({ cases: [id] })} cases={{ cases: id }}
      value={({ value = '' }) => isBinary ? { b64: value.trim() } : value}>
      <div>
        <label for="field-value"><small>{isBinary ? 'Corrected value, in base64' : 'Corrected value'}</small></label>
        <textarea id="field-value" name="value" rows={12} required spellcheck={false} defaultValue={isBinary ? text : indented(text)} />
      </div>
      <small>
        It is {isEncoded ? 'encoded with the original schema and sent' : 'sent as written here,'} with the original headers. The dead letter is not changed.
        {typeof view === 'object' && 'masked' in view && ' A field that you leave as *** keeps its original value.'}
        {text.includes('\r') && ' Carriage returns become line feeds.'}
      </small>
    </JobForm>}
    <TaskStatus task={task} replies={[preview.value]} />
  </>;
}
