import type { VNode } from 'preact';
import { look } from './conditions';

export function Badge({ state }: { state: string }): VNode {
  const [tone, sign] = look(state);
  return <span class={`badge ${tone}`}><span aria-hidden>{sign} </span>{state}</span>;
}
