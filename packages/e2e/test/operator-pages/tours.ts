/** Says how the pages of docs/operate are run: in which order, on what, and which blocks cannot run in a test. */
import { expect } from "vitest";
import { type Block, blocksOf } from "./blocks.ts";
import type { Site } from "./site.ts";

type Step = (site: Site) => Promise<unknown>;

/** Runs all blocks of its pages from top to bottom, except those in {@link notRun}. */
export interface Tour {
  readonly title: string;
  readonly pages: readonly string[];
  readonly needsDatabase?: true;
  /** Sets up what the first page assumes. */
  readonly prepare?: Step;
  /** What the prose tells the reader to do before a block, by a text that only this block contains. */
  readonly before?: Readonly<Record<string, Step>>;
  /** Checks that the commands had their effect. */
  readonly check?: Step;
}

/** Each entry is a page, a text that only one of its blocks contains, and the reason. */
export const notRun: readonly (readonly [page: string, text: string, reason: string])[] = [
  ["autoscaling.md", "--provider ./provider.sh", "needs the reader's own script"],
  ["autoscaling.md", "helm upgrade", "needs Kubernetes"],
  ["backup.md", "--to s3://my-bucket", "needs S3; backup.deep.test.ts uses a local store"],
  ["backup.md", "?as-of=", "needs a bucket with versioning; s3-store.test.ts imitates one"],
  ["engines.md", "etcd://", "needs etcd and ZooKeeper; datastore-{etcd,zookeeper}.deep.test.ts start nodes on them"],
  ["deploy.md", "npm install --global", "changes the machine; packages.deep.test.ts installs the package"],
  ["deploy.md", "systemd/quipu.service", "needs systemd"],
  ["deploy.md", "systemd/quipu@.service", "needs systemd"],
  ["deploy.md", "docker build", "needs Docker"],
  ["deploy.md", "helm install", "needs Kubernetes; chart.slow.test.ts renders the chart"],
  ["monitoring.md", "tracing.mjs", "needs an exporter and a collector; traces.deep.test.ts loads an SDK this way"],
  ["recovery.md", "quipu shards recover", "needs a lost shard; cluster-lost-shard.deep.test.ts recovers one"],
  ["upgrades.md", "systemctl stop", "needs systemd and a second version; upgrade.deep.test.ts upgrades real builds"],
  ["upgrades.md", "npm run migrate", "needs the data of an early build; migrate.deep.test.ts makes it"],
];

export function blocksToRun(page: string): readonly Block[] {
  return blocksOf(page).filter(({ text }) => !notRun.some(([name, part]) => name === page && text.includes(part)));
}

const redis = 'redis-cli -p 7379 ${QUIPU_TOKEN:+-a "$QUIPU_TOKEN"} ${QUIPU_CA_FILE:+--tls --cacert "$QUIPU_CA_FILE"}';
const count: Step = (site) => site.run(`${redis} INCR visits`);
const expectVisits = (visits: number, machine = "10.0.0.1"): Step => {
  return async (site) => expect(await site.run(`# On ${machine}:\n${redis} GET visits`)).toBe(`${visits}\n`);
};

/** A standby accepts changes a few seconds after its promotion. */
function countOncePromoted(site: Site, machine: string): Promise<void> {
  const script = `# On ${machine}:\n${redis} Q.ONCE ${machine.replaceAll(".", "-")} INCR visits`;
  return site.until(script, (output) => expect(output).toMatch(/^\d+\n$/));
}

/** Runs the block of another page that contains `text`. */
async function borrow(site: Site, page: string, text: string): Promise<void> {
  const block = blocksOf(page).find((each) => each.text.includes(text));
  if (block === undefined) throw new Error(`no block of ${page} contains ${text}`);
  await site.run(block.text);
}

async function createCluster(site: Site): Promise<void> {
  await borrow(site, "cluster.md", "cat > quipu.yaml");
  await borrow(site, "cluster.md", "quipu cluster init");
  await site.until("quipu status", (output) => expect(output.match(/^n\d +(leader|voter) /gm)).toHaveLength(3));
  await count(site);
}

/** Waits until all nodes use exactly the cluster secrets in the file. */
async function untilSecretsLoaded(site: Site): Promise<void> {
  const fingerprints = await site.run("while read -r s; do printf %s $s | sha256sum | cut -c1-8; done <cluster-secret");
  const sorted = (text: string | undefined): unknown => text?.trim().split(/\s/).toSorted();
  await site.until("quipu status", (output) => {
    expect(sorted(/cluster-secret ([\da-f ]+) on all nodes/.exec(output)?.[1])).toEqual(sorted(fingerprints));
  });
}

/** The longest come first. */
export const tours: readonly Tour[] = [
  {
    title: "a cluster that replaces its secret, loses its majority, and changes its shards",
    pages: ["runbooks.md", "secrets.md", "recovery.md", "shards.md", "engines.md", "autoscaling.md"],
    prepare: createCluster,
    before: {
      "sed -i 1d": untilSecretsLoaded,
      async "mv /var/lib/quipu"(site) {
        await untilSecretsLoaded(site);
        await site.lose(["10.0.0.2", "10.0.0.3"]);
        await site.stop("SIGTERM");
      },
      "quipu shards move": (site) => borrow(site, "cluster.md", "# On 10.0.0.4"),
    },
    check: expectVisits(1, "10.0.0.3"),
  },
  {
    title: "nodes on PostgreSQL",
    pages: ["datastore.md"],
    needsDatabase: true,
    before: {
      "CREATE ROLE": (site) => site.stop("SIGTERM"),
      "quipu backup create": (site) => site.run(`${redis} --tls --cacert certificates/ca.crt INCRBY visits 7`),
      "quipu restore": (site) => site.stop("SIGTERM"),
    },
    async check(site) {
      await site.run("export QUIPU_DATASTORE_PASSWORD_FILE=db-password QUIPU_CA_FILE=");
      for (const place of ["shop?schema=restored", "drill"]) {
        const secrets = "--admin-secret-file admin-secret --cluster-secret-file cluster-secret";
        await site.run(`quipu start --datastore postgres://quipu@localhost/${place} ${secrets}`);
        await expectVisits(7)(site);
      }
    },
  },
  {
    title: "a standby, there and back and into PostgreSQL",
    pages: ["standby-clusters.md"],
    needsDatabase: true,
    async prepare(site) {
      await borrow(site, "datastore.md", "CREATE ROLE");
      await borrow(site, "cluster.md", "cat > quipu.yaml");
      await site.run("quipu start --data /var/lib/quipu --admin-secret-file admin-secret --tls certificates/nodes");
      await site.run("export QUIPU_TOKEN=$(cat admin-secret) QUIPU_CA_FILE=certificates/ca.crt");
      await count(site);
    },
    before: {
      "promote-standby --endpoint": (site) => site.lose(["10.0.0.1"]),
      "/var/lib/quipu-new": (site) => countOncePromoted(site, "10.1.0.1"),
      "--datastore ": (site) => countOncePromoted(site, "10.0.0.1"),
    },
    async check(site) {
      await countOncePromoted(site, "10.2.0.1");
      await expectVisits(4, "10.2.0.1")(site);
    },
  },
  {
    title: "a cluster that changes its nodes",
    pages: ["cluster.md"],
    before: {
      "# On 10.0.0.4": count,
      "transfer-leadership": (site) => site.lose(["10.0.0.4"]),
      "--name n3": async (site) => site.lose([await site.machineOf("n3")]),
    },
    check: expectVisits(1, "10.0.0.5"),
  },
  {
    title: "a single server with backups",
    pages: ["upgrades.md", "backup.md"],
    async prepare(site) {
      await site.run("quipu start --data /var/lib/quipu");
      await count(site);
    },
    before: {
      // Otherwise, the schedule would wait six hours for its first backup.
      "quipu backup schedule": (site) => site.run("rm -r /backups/shop"),
      // The second visit is in no backup, only in the archive.
      async "quipu restore"(site) {
        await count(site);
        await site.until("quipu history visits --output json", (output) => expect(output).toContain('"2"'));
        await site.lose(["10.0.0.1"]);
      },
    },
    check: expectVisits(2),
  },
  {
    title: "a single server with users and TLS",
    pages: ["configuration.md", "dashboard.md", "monitoring.md"],
    prepare: async (site) => site.write("quipu.yaml", blocksOf("configuration.md", "yaml")[0]?.text ?? ""),
  },
];
