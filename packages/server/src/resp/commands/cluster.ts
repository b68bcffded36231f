/** `CLUSTER …`, READONLY, READWRITE, ASKING (https://redis.io/docs/latest/commands/?group=cluster). */
import type { RespWriter } from "@quipu/protocol";
import { keySlot, slotCount } from "@quipu/routing";
import { machinesOf } from "@quipu/shard";
import { type OutcomeValue, scanCursor } from "@quipu/state";
import { type CommandArguments, formatByContext, integerAt, Refusal, scanCountMax, textAt } from "@quipu/state/redis";
import { fieldsOf } from "../../common/outcome-values.ts";
import { clusterInfoText, nodeLine, nodesText, shardsReply, slotsReply } from "../base/cluster-replies.ts";
import type { RedisClusterRoles } from "../base/cluster-view.ts";
import type { CommandEntry, RespConnection, ServerServices } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import { writeOutcome } from "../base/reply-format.ts";
import { writeTree } from "../base/reply-tree.ts";

/**
 * Returns the roles of the nodes. On the ordinary port, refuses like a Redis without cluster support, so that clients
 * see that they use the wrong port.
 */
function rolesOf({ server }: RespConnection): RedisClusterRoles {
  if (server.cluster === undefined) throw new Refusal("ERR This instance has cluster support disabled");
  return server.cluster.roles;
}

type Run = (
  reply: RespWriter,
  roles: RedisClusterRoles,
  connection: RespConnection,
  commandArguments: CommandArguments,
) => void;

function told(run: Run): CommandEntry["action"] {
  return {
    type: "local",
    run: (connection, commandArguments, reply) => run(reply, rolesOf(connection), connection, commandArguments),
  };
}

function writeReplicas(
  reply: RespWriter,
  roles: RedisClusterRoles,
  { client }: RespConnection,
  commandArguments: CommandArguments,
): void {
  const id = textAt(commandArguments, 2);
  const master = roles.view.nodes.find((node) => node.id === id);
  if (master === undefined) throw new Refusal(`ERR Unknown node ${id}`);
  if (!roles.isMaster(master.name)) throw new Refusal("ERR The specified node is not a master");
  const replicas = roles.view.nodes.filter((node) => !roles.isMaster(node.name) && roles.masterOf(node) === master);
  const lines = replicas.map((node) => nodeLine(roles, node, client));
  writeTree(reply, lines);
}

interface SlotQuestion {
  readonly slot: number;
  /** Number of keys to return. */
  readonly count: number;
  readonly server: ServerServices;
}

/** Reads the first keys of one slot, on whichever shard it is. `write` gets the keys. */
function keysOfSlot(
  slotRefusal: string,
  write: (reply: RespWriter, keys: readonly Uint8Array[], question: SlotQuestion) => void,
): CommandEntry["action"] {
  return {
    type: "flow",
    run(connection, commandArguments) {
      rolesOf(connection);
      const slot = integerAt(commandArguments, 2);
      // To count keys, read as many as fit: this node may have no replica that knows their number.
      const count = commandArguments.length > 3 ? integerAt(commandArguments, 3) : scanCountMax;
      if (slot < 0 || slot >= slotCount || count < 0) throw new Refusal(slotRefusal);
      const cursor = scanCursor(slot, 0);
      const most = Math.min(Math.max(count, 1), scanCountMax);
      const operation = { type: "scan", database: 0, cursor, count: most, pattern: null } as const;
      connection.submitRead(
        { operation, format: formatByContext },
        {
          write(reply, outcome) {
            if (outcome.type === "error") return writeOutcome(reply, outcome, formatByContext);
            write(
              reply,
              keysIn(outcome).filter((key) => keySlot(key) === slot),
              { slot, count, server: connection.server },
            );
          },
        },
      );
    },
  };
}

function keysIn(outcome: OutcomeValue): readonly Uint8Array[] {
  const keys = outcome.type === "array" ? fieldsOf("scan", outcome).keys : undefined;
  return keys?.type === "array" ? keys.items.flatMap((item) => (item.type === "bytes" ? [item.value] : [])) : [];
}

/**
 * Writes the number of keys in a slot, which may be more than the read returned. The read has brought this node's
 * replicas up to date, so they know the number.
 */
function writeCount(reply: RespWriter, keys: readonly Uint8Array[], { slot, server }: SlotQuestion): void {
  const known = machinesOf(server.replica).reduce((sum, machine) => sum + machine.keysInSlot(0, slot), 0);
  reply.integer(Math.max(known, keys.length));
}

const ok = told((reply) => reply.simpleString("OK"));

const clusterRow = {
  group: "cluster",
  since: "3.0.0",
  flags: ["stale"],
  complexity: "O(N) where N is the number of nodes, slots or keys in the reply",
} as const;

const subcommands: readonly CommandEntry[] = commandRows(clusterRow, [
  {
    name: "cluster|slots",
    summary: "Map slots to nodes",
    action: told((reply, roles, { client }) => writeTree(reply, slotsReply(roles, client))),
  },
  {
    name: "cluster|shards",
    since: "7.0.0",
    summary: "Map slots to shards and their nodes",
    action: told((reply, roles, { client }) => writeTree(reply, shardsReply(roles, client))),
  },
  {
    name: "cluster|nodes",
    summary: "List the nodes, one per line",
    action: told((reply, roles, { client }) => reply.verbatim(nodesText(roles, client))),
  },
  {
    name: "cluster|info",
    summary: "Return the cluster's state",
    action: told((reply, roles) => reply.verbatim(clusterInfoText(roles))),
  },
  {
    name: "cluster|myid",
    summary: "Return the node's ID",
    action: told((reply, { view }) => reply.bulkText(view.nodes.find(({ name }) => name === view.self)?.id ?? "")),
  },
  {
    name: "cluster|keyslot",
    syntax: "key",
    summary: "Return a key's hash slot",
    action: told((reply, _, __, words) => reply.integer(keySlot(words[2] as Uint8Array))),
  },
  {
    name: "cluster|replicas",
    syntax: "node-id",
    flags: ["admin", "stale"],
    since: "5.0.0",
    summary: "List a master's replicas",
    action: told(writeReplicas),
  },
  {
    name: "cluster|countkeysinslot",
    syntax: "slot",
    summary: "Count the keys in a slot",
    action: keysOfSlot("ERR Invalid slot", writeCount),
  },
  {
    name: "cluster|getkeysinslot",
    syntax: "slot count",
    summary: "List keys in a slot",
    action: keysOfSlot("ERR Invalid slot or number of keys", (reply, keys, { count }) =>
      writeTree(reply, keys.slice(0, count)),
    ),
  },
]);

export const clusterCommands: readonly CommandEntry[] = [
  container(
    { name: "cluster", group: "cluster", since: "3.0.0", summary: "Inspect the Redis Cluster topology" },
    subcommands,
  ),
  // In Redis, READONLY allows possibly stale reads from a replica, and READWRITE ends that; in Quipu any node returns the
  // latest value for any slot. ASKING follows an ASK redirection, which Quipu never sends.
  ...commandRows({ group: "cluster", since: "3.0.0" }, [
    { name: "readonly", summary: "Allow reads from replicas", flags: ["loading", "stale", "fast"], action: ok },
    { name: "readwrite", summary: "Read from masters again", flags: ["loading", "stale", "fast"], action: ok },
    { name: "asking", summary: "Follow an ASK redirection", flags: ["fast"], action: ok },
  ]),
];
