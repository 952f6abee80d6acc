/** Indents JSON. */

/** Beyond this depth, indentation would only make the text longer. */
const DEEPEST = 16;

/** Changes only the white space between tokens, so numbers, escapes and repeated names stay exact. Other text is returned as it is. */
export function indented(text: string): string {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (): string => `\n${'  '.repeat(Math.min(depth, DEEPEST))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, token => {
    if (token === '{' || token === '[') {
      depth++;
      return token + line();
    }
    if (token === '}' || token === ']') {
      depth--;
      return line() + token;
    }
    return token === ',' ? `,${line()}` : token === ':' ? ': ' : token.startsWith('"') ? token : token.replace(/\s/g, '');
  });
}
