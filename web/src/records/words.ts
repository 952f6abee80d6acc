/** Plain words for the names that the API uses. */

const WORDS = new Map([
  ['awaiting', 'needs action'], ['wont-fix', 'won’t fix'], ['obeyed', 'done'], ['true', 'yes'], ['max-replays', 'max-replays'],
  ['expedite', 'retry now'], ['ls', 'list'], ['evidence-lost', 'dead letter deleted'],
  ['keep-blocked', 'keep them blocked'], ['skip-version', 'skip this version'],
]);

/** Only for redrive's own names, never for a text from a record or a handler. */
export const plain = (name: string): string => WORDS.get(name) ?? name.replaceAll('-', ' ');
