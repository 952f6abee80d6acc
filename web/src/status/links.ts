import { type Query, lettersAddress, recordsAddress } from '../route';
import { useRole } from '../session';

/** The addresses of a pipeline's records. They are `false` on the port without a login. */
type Links = Record<'records' | 'letters', (view: string, query?: Query) => string | false>;

export function useLinks(pipeline: string): Links {
  const isSignedIn = useRole()('viewer');
  return {
    records: (view, query) => isSignedIn && recordsAddress(pipeline, view, query),
    letters: (view, query) => isSignedIn && lettersAddress(pipeline, view, query),
  };
}
