/** The text of docs/benchmarks.md: a short form of what each group prints, and the table of where the figures come from. */

/** Where the figures of a group come from. */
export interface Origin {
  /** The options of `npm run bench` besides `--only`. */
  readonly flags: string;
  readonly commit: string;
  readonly machine: string;
}

/** The parts of a group's output that only the terminal shows. They are fixed, so no result can take a row off the page. */
interface Omissions {
  /** Matches the titles of tables. */
  readonly tables?: RegExp;
  /** Matches whole rows, or sentences. */
  readonly lines?: RegExp;
  readonly columns?: readonly string[];
}

const columnsOmitted = ["target", "target p50", "goal", "max. CPU steal, cores", "rounds repeated", "compared with"];

const omissions: Readonly<Record<string, Omissions>> = {
  leases: { lines: /at a distance|log records/ },
  "leases-contended": { lines: /contended rate/ },
  middleware: { columns: ["per second", "connections"], lines: /\| 500 \|/ },
  http: { tables: /^The same with/, lines: /one limit|idempotency key|peak memory/ },
  "http-nodes": { lines: /log records/ },
  python: { tables: /^CPU time/, lines: /(1|640) asyncio/ },
  incr: { lines: /-P 64|-P 16 one key/ },
  get: { lines: /-P 16/ },
  bounded: { lines: / 1 key/ },
  "large-state": { lines: /^\| (backup|adding a replica)/ },
  cluster: { tables: /through a follower/, lines: /-P 64|-P 16, one key/ },
  "cluster-postgres": { columns: ["client"] },
  // `cluster-postgres` has the latency of one caller of Quipu.
  "cluster-sdk": { columns: ["client"], lines: /1,024 callers|zipfian|compare-and-set|per call|\| sdk \|/ },
  "engine-paxos": { lines: /1,024 callers/ },
  "cluster-failover": { columns: ["all"], lines: /planned transfer/ },
  "sick-nodes": { tables: /^(?!Longest time)/, lines: /\| follower \||fast disk/, columns: ["node"] },
  ordinary: { lines: /at 200\/s/ },
  "full-cluster": { lines: /^\| after/ },
  "full-datastore": { lines: /^\| after/ },
  scale: { lines: /^\| (bytes|syncs|timers|passes)/ },
};

const rangeInCell = / \([\d.kM]+–[\d.kM]+\)/;
const rangeOfOneRun = / \(([\d.]+)–\1\)/;
const goalInCell = / \([≤≥][^)]*\)/;

const cellsOf = (row: string): string[] =>
  row
    .split("|")
    .slice(1, -1)
    .map((cell) => cell.trim());

/** Drops the goals, all ranges but those of ratios, and the group's omissions. Titles become captions that name the group. */
export function shortFormOf(group: string, printed: string): string {
  const { tables, lines, columns = [] } = omissions[group] ?? {};
  const blocks: string[] = [];
  let isOmitted = false;
  for (const block of printed.trim().split(/\n\n+/)) {
    const [, title] = /^### (.*)/.exec(block) ?? [];
    if (title !== undefined) isOmitted = tables?.test(title) === true;
    const kept = block.split("\n").filter((line) => lines?.test(line) !== true);
    if (isOmitted || kept.length === 0) continue;
    if (title !== undefined) blocks.push(`**${title}** (\`${group}\`)`);
    else blocks.push(block.startsWith("|") ? shortTableOf(kept, [...columnsOmitted, ...columns]) : kept.join("\n"));
  }
  return blocks.join("\n\n");
}

function shortTableOf([head = "", rule = "", ...rows]: readonly string[], omitted: readonly string[]): string {
  const titles = cellsOf(head);
  const isKept = (_: string, at: number): boolean => !omitted.includes(titles[at] ?? "");
  const shortened = (cell: string, at: number): string =>
    cell.replace(titles[at] === "ratio" ? rangeOfOneRun : rangeInCell, "").replace(goalInCell, "");
  const lineOf = (row: string): string => `| ${cellsOf(row).map(shortened).filter(isKept).join(" | ")} |`;
  return [lineOf(head), `|${cellsOf(rule).filter(isKept).join("|")}|`, ...rows.map(lineOf)].join("\n");
}

/** Returns the groups that have a place on the page, in its order. */
export function groupsOf(page: string): readonly string[] {
  return [...page.matchAll(/^<!-- (?!end |origins )(\S+) -->$/gm)].map(([, group = ""]) => group);
}

export function originsOf(page: string): Map<string, Origin> {
  const rows = page.matchAll(/^\| `npm run bench -- --only ([\w,-]+) ?(.*)` \| (\S+) \| (.*) \|$/gm);
  return new Map(
    [...rows].flatMap(([, groups = "", flags = "", commit = "", machine = ""]) =>
      groups.split(",").map((group) => [group, { flags, commit, machine }] as const),
    ),
  );
}

/** Replaces the figures of one group. Groups of the same origin share a row in the table of origins. */
export function withFigures(page: string, group: string, printed: string, origin: Origin): string {
  const origins = originsOf(page).set(group, origin);
  const groupsByCells = new Map<string, readonly string[]>();
  for (const name of groupsOf(page)) {
    const known = origins.get(name);
    if (known === undefined) continue;
    const cells = `${` ${known.flags}`.trimEnd()}\` | ${known.commit} | ${known.machine}`;
    groupsByCells.set(cells, [...(groupsByCells.get(cells) ?? []), name]);
  }
  const rows = [...groupsByCells].map(([cells, names]) => `| \`npm run bench -- --only ${names.join(",")}${cells} |`);
  const table = ["| Command | Commit | Machine |", "|---|---|---|", ...rows].join("\n");
  return withSection(withSection(page, group, shortFormOf(group, printed)), "origins", table);
}

/** A section ends at the next marker. */
function withSection(page: string, name: string, text: string): string {
  return page.replace(new RegExp(`(?<=<!-- ${name} -->\n).*?(?=<!-- )`, "s"), () => `\n${text}\n\n`);
}
