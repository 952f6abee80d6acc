/** Numbers, durations and times as text. */

export const count = new Intl.NumberFormat('en', { maximumFractionDigits: 0 }).format;
export const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 2 }).format;
const small = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 }).format;

export const rate = (n: number): string => `${n < 10 ? small(n) : count(n)}/s`;
export const percent = (share: number): string => `${share < 0.1 ? small(share * 100) : count(share * 100)}%`;
export const latency = (seconds: number): string => seconds < 1 ? `${count(seconds * 1000)} ms` : `${small(seconds)} s`;
export const sentence = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);
export const plural = (n: number, noun: string): string => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

/** The time of a record may be any number. */
export const moment = (at: number): string =>
  Math.abs(at) < 2.5e14 ? `${new Date(at).toISOString().slice(0, 19).replace('T', ' ')} UTC` : `${at} ms`;

/** A duration in its two largest units as the command line writes it, never broken across lines. */
export function span(seconds: number | null | undefined): string {
  if (seconds == null) return '–';
  if (seconds > 0 && seconds < 1) return `${Math.ceil(seconds * 1000)}ms`;
  const whole = Math.ceil(seconds);
  for (const [size, unit, part, lesser] of [[86400, 'd', 3600, 'h'], [3600, 'h', 60, 'm'], [60, 'm', 1, 's']] as const) {
    const rest = Math.floor(whole % size / part);
    if (whole >= size) return `${Math.floor(whole / size)}${unit}${rest ? `\xa0${rest}${lesser}` : ''}`;
  }
  return `${whole}s`;
}

export const when = (seconds: number | null | undefined): string => seconds == null ? '–' : seconds > 0 ? `in ${span(seconds)}` : 'now';

export const taskList = (tasks: number[]): string => tasks.slice(0, 8).join(', ') + (tasks.length > 8 ? ` and ${count(tasks.length - 8)} more` : '');

export const counts = (all: Record<string, number>, name = (word: string): string => word): string =>
  Object.entries(all).map(([word, n]) => `${count(n)} ${name(word)}`).join(' · ');

export const sum = <T>(list: T[], of: (item: T) => number): number => list.reduce((total, item) => total + of(item), 0);
export const most = <T>(list: T[], of: (item: T) => number | null | undefined): number => list.reduce((top, item) => Math.max(top, of(item) ?? 0), 0);

/** Control, bidirectional and other invisible characters, except line feed and tab. Record data could hide or reorder text with them. */
const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;

export const visible = (text: string): string => text.replace(INVISIBLE, character => `\\u{${character.codePointAt(0)?.toString(16)}}`);
