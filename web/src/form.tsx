/** Forms and their fields. */

import type { ComponentChildren, VNode } from 'preact';
import { type Query, filled } from './route';
import type { Task } from './task';
import { Prose } from './ui';

interface FormProps {
  /** Gets the fields that are not empty, and the value of the button that was pressed. */
  onSubmit: (fields: Query, button: string) => void;
  /** Called when a field other than the ticket changes. */
  onEdit?: () => void;
  class?: string;
  children: ComponentChildren;
}

export function Form({ onSubmit, onEdit, class: name = 'spaced', children }: FormProps): VNode {
  return <form class={name} autocomplete="off"
    onInput={({ target }) => target instanceof HTMLElement && target.getAttribute('name') !== 'ticket' && onEdit?.()}
    onSubmit={event => {
      event.preventDefault();
      onSubmit(filled(new FormData(event.currentTarget)), event.submitter?.getAttribute('value') ?? '');
    }}>{children}</form>;
}

/** A label, and an example or the choices. */
export type FieldKind = readonly [string, string | readonly string[]];

export function Field({ name, kind: [label, choices], value = '', isSecret }: { name: string; kind: FieldKind; value?: string; isSecret?: boolean }): VNode {
  const id = `field-${name}`;
  const type = isSecret ? { type: 'password', required: true } as const : {};
  return <div>
    <label for={id}><small>{label}</small></label>
    {typeof choices === 'string'
      ? <input id={id} name={name} defaultValue={value} placeholder={choices && `e.g. ${choices}`} spellcheck={false} {...type} />
      : <select id={id} name={name}>{[...new Set([...choices, value || choices[0]])].map(choice =>
        <option value={choice} selected={choice === value}>{choice || 'any'}</option>)}</select>}
  </div>;
}

export const TicketField = (): VNode => <Field name="ticket" kind={['Ticket', 'OPS-1234']} />;

export const Checkbox = ({ name, text }: { name: string; text: string }): VNode =>
  <label class="row"><input type="checkbox" name={name} /><span class="fill"><Prose text={text} /></span></label>;

export const Button = ({ label, value, task, isMain }: { label: string; value?: string; task?: Task; isMain?: boolean }): VNode =>
  <button class={isMain ? 'main' : ''} value={value} aria-disabled={task?.isBusy}>{label}</button>;
