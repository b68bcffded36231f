/**
 * Replies of RESP2 and RESP3 as trees that keep the type of each part, so that two servers can be compared byte for
 * byte.
 */
import { abridged, bytesOf, type Words } from "./request.ts";

export interface Reply {
  /** The first byte: `+`, `-`, `:`, `$`, `*`, `%`, … All kinds of nil have `_`, and their bytes as `text`. */
  readonly type: string;
  readonly text: string;
  readonly items: readonly Reply[];
}

export function encode(lines: readonly Words[]): Buffer {
  const encodeLine = (words: Words): string =>
    `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
  return bytesOf(lines.map(encodeLine).join(""));
}

/** Undefined: the reply is not complete. Throws if the bytes are no reply. */
function readReply(bytes: string, start: number): { reply: Reply; end: number } | undefined {
  const lineEnd = bytes.indexOf("\r\n", start);
  if (lineEnd < 0) return undefined;
  const [type, line] = [bytes[start] as string, bytes.slice(start + 1, lineEnd)];
  let end = lineEnd + 2;
  if ("+-:,#(_".includes(type)) return { reply: { type, text: line, items: [] }, end };
  if (!"$=*%~>".includes(type) || !/^(-1|\d+)$/.test(line)) {
    throw new Error(`the server sent no valid reply: ${JSON.stringify(bytes.slice(start, start + 60))}`);
  }
  const length = Number(line);
  if (length < 0) return { reply: { type: "_", text: `${type}-1`, items: [] }, end };
  if ("$=".includes(type)) {
    if (bytes.length < end + length + 2) return undefined;
    return { reply: { type, text: bytes.slice(end, end + length), items: [] }, end: end + length + 2 };
  }
  const items: Reply[] = [];
  while (items.length < (type === "%" ? 2 * length : length)) {
    const item = readReply(bytes, end);
    if (item === undefined) return undefined;
    items.push(item.reply);
    end = item.end;
  }
  return { reply: { type, text: "", items }, end };
}

/** Collects the replies of one connection. */
export class Inbox {
  readonly replies: Reply[] = [];
  #bytes = "";

  receive(chunk: Buffer): void {
    this.#bytes += chunk.toString("latin1");
    let start = 0;
    for (let read = readReply(this.#bytes, 0); read !== undefined; read = readReply(this.#bytes, start)) {
      this.replies.push(read.reply);
      start = read.end;
    }
    this.#bytes = this.#bytes.slice(start);
  }
}

export const isError = (reply: Reply): boolean => reply.type === "-";

export const isAggregate = (reply: Reply): boolean => "*%~>".includes(reply.type);

export function areEqual(left: Reply, right: Reply): boolean {
  if (left.type !== right.type || left.text !== right.text || left.items.length !== right.items.length) return false;
  return left.items.every((item, at) => areEqual(item, right.items[at] as Reply));
}

/** For people: `[1, "a", nil, -ERR syntax error]`. */
export function shown(reply: Reply): string {
  const { type, text, items } = reply;
  if (isAggregate(reply)) return `${type === "*" ? "" : type}[${items.map(shown).join(", ")}]`;
  if (type === "_") return text === "*-1" ? "nil array" : "nil";
  if (type === "$") return JSON.stringify(abridged(text));
  return type === ":" ? text : `${type}${abridged(text)}`;
}
