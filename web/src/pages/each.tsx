/** Sends one request per pipeline. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { ScanControl, Warning } from '../api';
import { plural } from '../format';
import { TaskStatus, useLoad } from '../task';
import { Message } from '../ui';

/** The server limits the scans that run at once. */
const AT_ONCE = 2;

interface Replies<T> {
  /** In the order of their arrival. */
  replies: { pipeline: string; reply: T }[];
  /** Whether every pipeline has replied. Only then does an empty result mean that there is nothing. */
  isComplete: boolean;
  /** The progress, the warnings, and the pipelines that failed. */
  status: VNode;
}

export function useEachPipeline<T extends { warnings?: Warning[] }>(pipelines: string[], load: (pipeline: string, control: ScanControl) => Promise<T>): Replies<T> {
  const [replies, setReplies] = useState<Replies<T>['replies']>([]);
  const [errors, setErrors] = useState<[string, Error][]>([]);
  const [, task] = useLoad(async control => {
    const queue = pipelines.values();
    await Promise.all(Array.from({ length: AT_ONCE }, async () => {
      for (const pipeline of queue) {
        await load(pipeline, control).then(reply => setReplies(all => [...all, { pipeline, reply }]), error => {
          control.signal.throwIfAborted();
          setErrors(all => [...all, [pipeline, error]]);
        });
      }
    }));
  });
  const status = <>
    <TaskStatus task={task} replies={replies.map(({ reply }) => reply)} />
    {task.isBusy && pipelines.length > 1 && <small>{replies.length + errors.length} of {plural(pipelines.length, 'pipeline')} read</small>}
    {errors.map(([pipeline, { message }]) => <Message tone="warn" text={`Cannot read ${pipeline}: ${message}`} />)}
  </>;
  return { replies, isComplete: replies.length === pipelines.length, status };
}
