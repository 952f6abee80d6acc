import { useRef, useState } from 'preact/hooks';

/** The preview of a form. It is valid only for the fields that it was made with. */
export interface Preview<T> {
  value?: T;
  /** Keeps the result unless a field is edited before it arrives. */
  load: (request: Promise<T | undefined>) => Promise<void>;
  discard: () => void;
}

export function usePreview<T>(): Preview<T> {
  const [value, setValue] = useState<T>();
  const edits = useRef(0);
  return {
    value,
    async load(request) {
      const before = edits.current;
      const result = await request;
      if (edits.current === before) setValue(result);
    },
    discard() {
      edits.current++;
      setValue(undefined);
    },
  };
}
