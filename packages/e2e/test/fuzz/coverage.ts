/** Counts what has really happened in scenarios, so that a test fails if the generator stops reaching something. */
import { innermost, isFailedScript } from "./comparison.ts";
import { allCommands } from "./generator.ts";
import type { KnownDifference } from "./known-differences.ts";
import type { MemoryNode } from "./memory-node.ts";
import { isError, type Reply, shown } from "./reply.ts";
import { headOf, keysOf, linesOf, type Request, withTokens } from "./request.ts";

/** Commands that cannot succeed here, and why. */
const alwaysRefused: Readonly<Record<string, string>> = {
  "script|kill": "scripts end by themselves",
  "object|idletime": "Quipu does not store when a key was read",
  "object|freq": "Quipu does not count the reads of a key",
  "q.history": "the nodes of this test have no archive",
  "q.import|entries": "only an export has its bytes; the stored logs and the generated plans import some",
  "q.import|rules": "only an export has its bytes",
  "q.import|users": "only an export has its users",
};

/** `outer > inner`: the inner one has succeeded directly inside the outer one. */
const nestings = [
  ...["multi", "q.transaction", "q.batch", "q.once", "q.fence", "eval", "evalsha", "eval_ro"].map(
    (outer) => `${outer} > a command`,
  ),
  ...["multi", "q.transaction", "q.batch", "q.once", "q.fence"].map((outer) => `${outer} > a hold`),
  ...["multi > eval", "multi > evalsha", "q.once > eval", "q.fence > eval"],
  ...["q.once > multi", "q.once > q.transaction", "q.once > q.fence", "q.fence > multi", "q.fence > q.transaction"],
];

const events = [
  ...[
    "splits",
    "merges",
    "replays",
    "loaded checkpoints",
    "repeated requests",
    "steps compared between one shard and several",
  ],
  ...["transactions over shards", "holds over shards", "scripts in transactions over shards", "aborted EXECs"],
  ...["failed scripts", "writes of a user", "requests that a user may not send", "accepted words of 64 KiB"],
  "requests past the limit of a user",
  "sets of several pages in transactions over shards",
  "renames of collections over shards",
  "settlements after the end of a window",
  "final windows",
  "refusals by plans",
  "invoices with rows",
  "parts in transactions over shards",
  "requests that meet a backlog",
  "overflows in transactions over shards",
  "refusals for lack of room",
];

export class Coverage {
  readonly counts = new Map<string, number>();
  readonly known = new Map<KnownDifference, number>();

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  countKnown(row: KnownDifference): void {
    this.known.set(row, (this.known.get(row) ?? 0) + 1);
  }

  countReply(request: Request, reply: Reply, client: string, node: MemoryNode): void {
    this.count("requests");
    const parts = innermost(request, reply);
    if (parts.some(isFailedScript)) this.count("failed scripts");
    if (client === "shop" && reply.text.startsWith("NOPERM")) this.count("requests that a user may not send");
    if (client === "full-shop" && reply.text.startsWith("OVERLOADED")) this.count("requests past the limit of a user");
    if (client === "admin" && parts.some((part) => part.reply.text.startsWith("OVERLOADED")))
      this.count("refusals for lack of room");
    if (request.type === "multi" && reply.type === "_") this.count("aborted EXECs");
    const done = parts.filter(
      (part) => !isError(part.reply) && !(part.request.type === "multi" && part.reply.type === "_"),
    );
    for (const { request: inner, reply: own, around } of done) {
      if (headOf(inner) === "q.settle" && own.items.at(-1)?.type === "*")
        this.count("settlements after the end of a window");
      if (/^q\.(windows|windowscan|customer)$/.test(headOf(inner)) && shown(own).includes("final"))
        this.count("final windows");
      if (headOf(inner) === "q.admit" && own.items[0]?.text !== "ALLOWED") this.count("refusals by plans");
      if (headOf(inner) === "q.usage" && own.items[1]?.items[0] !== undefined) this.count("invoices with rows");
      const heads = [...around, inner].map(headOf);
      const isHold = /^q\.(hold|settle|release)$/.test(headOf(inner));
      const names = inner.type === "plain" ? heads.with(-1, isHold ? "a hold" : "a command") : heads;
      for (const head of heads) this.count(`command ${head}`);
      for (let at = 1; at < names.length; at++) this.count(`${names[at - 1]} > ${names[at]}`);
    }
    const lines = done.flatMap((part) => linesOf(part.request)).map((words) => withTokens(words, node.tokens));
    if (client === "shop" && lines.some(([name = ""]) => /^(INCR|SET|HSET)/.test(name))) this.count("writes of a user");
    if (lines.flat().some(({ length }) => length > 65_000)) this.count("accepted words of 64 KiB");
    if (headOf(request) === "q.batch" || new Set(lines.flatMap(keysOf).map((key) => node.shardOf(key))).size < 2)
      return;
    this.count("transactions over shards");
    if (parts.some((part) => part.reply.text.includes("would overflow")))
      this.count("overflows in transactions over shards");
    const keys = lines.flatMap(keysOf);
    const stored = node.entries
      .flat()
      .flatMap(({ content }) => (content && content.type !== "string" && keys.includes(content.key) ? content : []));
    if (stored.length > 0 && headOf(request) === "rename") this.count("renames of collections over shards");
    if (stored.some(({ value }) => (value?.length ?? 0) > 4_400))
      this.count("sets of several pages in transactions over shards");
    if (lines.some((words) => words.includes("PART"))) this.count("parts in transactions over shards");
    if (headOf(request) === "q.hold") this.count("holds over shards");
    if (done.some(({ around }) => around.some(({ type }) => type === "script")))
      this.count("scripts in transactions over shards");
  }

  /** The cases that should have occurred, but have not. */
  get missing(): readonly string[] {
    const commands = allCommands.filter(({ name }) => !(name in alwaysRefused)).map(({ name }) => `command ${name}`);
    return [...commands, ...nestings, ...events].filter((what) => !this.counts.has(what));
  }

  /** One line for each count, but for those of single commands. */
  get summary(): readonly string[] {
    const names = ["requests", ...events, "steps compared with Redis", ...nestings];
    return names.map((what) => `${`${this.counts.get(what) ?? 0}`.padStart(9)} ${what}`);
  }
}
