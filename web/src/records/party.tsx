/** Whose a record is: its tenant and source topic, as columns, filters and groups. */

import { type VNode, createContext } from 'preact';
import { useContext } from 'preact/hooks';
import type { PipelineLag, Schemas } from '../api';
import { Button, Field, type FieldKind, Fold, Form } from '../form';
import { count } from '../format';
import { type Query, navigate, without } from '../route';
import { type Columns, ROWS } from '../ui';

type Party = Pick<Schemas['DeadLetter'], 'tenant' | 'source_topic'>;
type Term = keyof Party;
/** The address of a list with a filter. */
type Address = (query: Query) => string;

export const PARTY_TERMS = { tenant: ['Tenant', ''], source_topic: ['Source topic', 'db.public.*'] } as const;

/** The report of the pipeline that is shown, once there is one. */
export const PipelineContext = createContext<PipelineLag | undefined>(undefined);

/** The terms that the pipeline has. The rows also tell, because the report may not have arrived. */
export function useParties(rows: Party[] = []): Term[] {
  const report = useContext(PipelineContext);
  const hasTenants = report?.tenants != null || rows.some(row => row.tenant != null);
  const hasSources = report?.sources != null || new Set(rows.map(row => row.source_topic).filter(Boolean)).size > 1;
  return [...hasTenants ? ['tenant'] as const : [], ...hasSources ? ['source_topic'] as const : []];
}

/** The list that a name narrows. */
export interface Scope {
  address: Address;
  query: Query;
}

/** A name that is masked, in whole or in part, would match nothing, so it is no link. */
export function PartyName({ term, name, scope }: { term: Term; name?: string | null; scope?: Scope }): VNode {
  if (!name) return <i class="soft">none</i>;
  const text = <bdi>{name}</bdi>;
  return scope && scope.query[term] !== name && !name.includes('***')
    ? <a class="count" href={scope.address({ ...scope.query, [term]: name })} title={`Only this ${PARTY_TERMS[term][0].toLowerCase()}`}>{text}</a> : text;
}

export function usePartyColumns(rows: Party[] = [], scope?: Scope): Columns<Party> {
  return Object.fromEntries(useParties(rows).map(term =>
    [PARTY_TERMS[term][0], (row: Party) => <span class="party"><PartyName term={term} name={row[term]} scope={scope} /></span>]));
}

/** Groups the rows of a list. `isPartial` says that more rows match than are listed. */
export function PartyGroups({ rows, scope, isPartial }: { rows: Party[]; scope: Scope; isPartial: boolean }): VNode {
  return <>{useParties(rows).map(term => {
    const sizes = new Map<string, number>();
    for (const row of rows) sizes.set(row[term] ?? '', (sizes.get(row[term] ?? '') ?? 0) + 1);
    return sizes.size > 1 && <p class="chips">
      <span class="soft">By {PARTY_TERMS[term][0].toLowerCase()}{isPartial && `, of the ${count(rows.length)} listed`}</span>
      {[...sizes].sort(([, a], [, b]) => b - a).slice(0, ROWS).map(([name, n]) =>
        <span class="chip"><PartyName term={term} name={name} scope={scope} /> <b>{count(n)}</b></span>)}
      {sizes.size > ROWS && <span class="soft">and {count(sizes.size - ROWS)} more</span>}
    </p>;
  })}</>;
}

interface FiltersProps extends Scope {
  terms: Record<string, FieldKind>;
  /** The terms that are not folded away, besides the tenant and the source topic. */
  common: string[];
  /** What a field shows if the query lacks it. */
  defaults?: Query;
  /** The terms that have no field and survive a new filter, with their labels. */
  kept?: Record<string, string>;
}

/** The filter of a list. Each term that is in use is visible. */
export function Filters({ address, query, terms, common, defaults, kept = {} }: FiltersProps): VNode | null {
  const parties: string[] = useParties();
  const all = Object.entries<FieldKind>({ ...PARTY_TERMS, ...terms });
  const isShown = ([name]: [string, FieldKind]): boolean => name in query || common.includes(name) || parties.includes(name);
  const [shown, folded] = [all.filter(isShown), all.filter(term => !isShown(term) && term[0] in terms)];
  const field = ([name, kind]: [string, FieldKind]): VNode => <Field key={name} name={name} kind={kind} value={query[name] ?? defaults?.[name]} />;
  return shown.length === 0 ? null : <Form class="filters" onSubmit={fields => navigate(address(fields))}>
    <div class="fields">{shown.map(field)}<div key="find"><Button label="Find" /></div></div>
    {Object.entries(kept).map(([name, label]) => name in query && <>
      {label && <p>{label} <a href={address(without(query, name))}>Show all</a></p>}
      <input type="hidden" name={name} value={query[name]} />
    </>)}
    {folded.length > 0 && <Fold label="More filters"><div class="fields">{folded.map(field)}</div></Fold>}
  </Form>;
}
