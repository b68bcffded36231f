/** Reads one server-sent event of a node. */

/**
 * Parses an event. Returns undefined for other text, such as a keep-alive. Only a line feed ends the data, which may
 * contain other line separators such as U+2028.
 */
export function readEvent(text: string): readonly [name: string, content: unknown] | undefined {
  const [, name, data] = /(?:^|\n)event: ([^\n]*)\ndata: ([^\n]*)/.exec(text) ?? [];
  return name === undefined || data === undefined ? undefined : [name, JSON.parse(data)];
}
