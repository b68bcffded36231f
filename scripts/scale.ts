/** `npm run scale`: counts what the nodes of simulated clusters do (docs/design/scale.md). */
import { parseArgs } from "node:util";
import { additionsPerSecond, type Count, CountedCluster, countNames, type Routing } from "@quipu/simulator/testing";

const help = `Usage: npm run scale -- [--nodes 3,10,30,100] [--clients leader,any] [--causes]
  --nodes     the sizes of the clusters, from 3 to 128
  --clients   leader: clients ask each shard's leader, as the SDK does; any: they ask any node
  --causes    adds a row for each type of frame, file and controller`;

const titles: Record<Routing, string> = { leader: "Clients ask the leader", any: "Clients ask any node" };

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "3,10,30,100" },
    clients: { type: "string", default: "leader,any" },
    causes: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
  },
});
const sizes = values.nodes.split(",").map(Number);
const routings = values.clients.split(",") as Routing[];
const isValid =
  sizes.every((nodes) => Number.isInteger(nodes) && nodes >= 3 && nodes <= 128) &&
  routings.every((routing) => Object.hasOwn(titles, routing));
if (values.help || !isValid) {
  console.log(help);
  process.exit(values.help ? 0 : 2);
}

type Counts = Awaited<ReturnType<CountedCluster["measure"]>>;

/** For each kind of client, the counts at each size. */
const columns = new Map(routings.map((routing) => [routing, [] as Counts[]]));
for (const nodes of sizes) {
  console.error(`Forming a cluster of ${nodes} nodes`);
  const cluster = new CountedCluster(nodes);
  await cluster.form();
  console.error(`Counting on ${nodes} nodes`);
  for (const [routing, counts] of columns) counts.push(await cluster.measure(routing));
}

console.log(`Per node and second, at ${additionsPerSecond} additions per node and second: mean (busiest node)`);
for (const [routing, counts] of columns) {
  console.log(`\n| ${titles[routing]} | ${sizes.map((nodes) => `${nodes} nodes`).join(" | ")} |`);
  console.log(`|---|${"--:|".repeat(sizes.length)}`);
  for (const name of countNames)
    printCount(
      name,
      counts.map((each) => each[name]),
    );
}

function printCount(name: string, counts: readonly Count[]): void {
  printRow(name, counts);
  if (!values.causes) return;
  const causes = new Set(counts.flatMap((count) => [...count.causes.keys()]));
  for (const cause of [...causes].sort())
    printRow(
      `${name}: ${cause}`,
      counts.map((count) => count.causes.get(cause)),
    );
}

function printRow(name: string, rates: readonly (Omit<Count, "causes"> | undefined)[]): void {
  const cells = rates.map((rate) => (rate === undefined ? "0" : `${rounded(rate.mean)} (${rounded(rate.busiest)})`));
  console.log(`| ${name} | ${cells.join(" | ")} |`);
}

function rounded(rate: number): string {
  return rate.toLocaleString("en-US", { maximumFractionDigits: rate < 10 ? 1 : 0 });
}
