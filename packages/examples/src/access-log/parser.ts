/**
 * Parses a line of a web server's access log, in Common or Combined Log Format (Apache `mod_log_config`, nginx
 * `combined`).
 *
 *     client identity user [time] "METHOD path PROTOCOL" status bytes ["referer" "agent"]
 */

export const hitFields = ["path", "status", "client"] as const;
export type HitField = (typeof hitFields)[number];

/** The fields of one request that can be counted. */
export type Hit = Readonly<Record<HitField, string>>;

/**
 * Matches each field only as far as needed to find the next one. Both servers write a quote in a request as \"; the
 * fields after the status do not matter.
 */
const linePattern = /^(\S+) \S+ .*?\[[^\]]*\] "((?:[^"\\]|\\.)*)" (\d{3}) (?:\d+|-)(?: |$)/;

/** Longer lines are not valid; the pattern is not tried on them. */
const lineCharactersMax = 16 * 1024;

/** Returns undefined if the line has another format. */
export function parseAccessLogLine(line: string): Hit | undefined {
  if (line.length > lineCharactersMax) return undefined;
  const match = linePattern.exec(line);
  if (match === null) return undefined;
  const [, client, request, status] = match as unknown as readonly [string, string, string, string];
  const words = request.split(" ");
  // "-" means a connection that sent no request; it still counts as a hit.
  const path = words.length >= 2 ? (words[1] as string) : request;
  return { client, path, status };
}
