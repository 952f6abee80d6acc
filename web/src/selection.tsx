/** The selected rows of a list. */

import type { VNode } from 'preact';
import { useState } from 'preact/hooks';

export interface Selection {
  ids: string[];
  clear: () => void;
  /** A checkbox that selects all of `ids`. */
  box: (label: string, ids: string[]) => VNode;
}

export function useSelection(): Selection {
  const [selected, setSelected] = useState<string[]>([]);
  return {
    ids: selected,
    clear: () => setSelected([]),
    box: (label, ids) => <input type="checkbox" aria-label={label} checked={ids.length > 0 && ids.every(id => selected.includes(id))}
      onChange={({ currentTarget: { checked } }) => setSelected(all => checked ? [...new Set([...all, ...ids])] : all.filter(id => !ids.includes(id)))} />,
  };
}
