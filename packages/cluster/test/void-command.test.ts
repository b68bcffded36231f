/** The leader voids a command only if every member answers that it has not applied it. */
import type { ClusterNode } from "@quipu/cluster";
import { emptyConfiguration, type MemberId, memberOf } from "@quipu/consensus";
import { expect, test } from "vitest";
import type { ReplicaProgress } from "../src/admin/answer.ts";
import { voidCommandInCluster } from "../src/admin/void-command.ts";

const stoppedAt = (position: number, command: string | null): ReplicaProgress => {
  const what = command === null ? "the removal of expired entries" : `command ${command} (add)`;
  return { phase: "failed", position, stopped: { shard: 1, position: String(position), command, what } };
};
const stopped = stoppedAt(7, "7/2");

/** The leader has no replica of the shard. `others`: their answers; undefined: none. */
async function tryVoid(others: readonly (ReplicaProgress | undefined)[], acceptDataLoss = true): Promise<string> {
  const voters = [1, ...others.map((_, at) => at + 2)].map((number) => memberOf(number, 1));
  let writes = 0;
  const node = {
    view: { member: voters[0], configuration: { ...emptyConfiguration, voters } },
    openShards: { find: () => undefined },
    metadata: { get: () => Promise.resolve(undefined), compareAndSet: () => Promise.resolve(++writes > 0) },
  } as unknown as ClusterNode;
  const members = {
    nameOf: (member: MemberId) => `n${voters.indexOf(member) + 1}`,
    ask(member: MemberId) {
      const progress = others[voters.indexOf(member) - 1];
      return progress === undefined ? Promise.reject(new Error("gone")) : Promise.resolve({ text: "", progress });
    },
  };
  const text = await voidCommandInCluster(
    node,
    { type: "voidCommand", shard: 1, command: "7/2", acceptDataLoss },
    members,
  ).then(
    (answer) => answer.text,
    (error: unknown) => String(error),
  );
  expect(writes).toBe(text.includes("was voided") ? 1 : 0);
  return text;
}

test.each([
  ["all have stopped there", [stopped, stopped], "was voided"],
  ["one waits for its first copy", [stopped, { phase: "fetching", position: 0 }], "was voided"],
  ["one has stopped earlier", [stopped, stoppedAt(5, "5/0")], "was voided"],
  ["one does not answer", [stopped, undefined], "no response from n3"],
  ["one has applied it", [stopped, { phase: "serving", position: 7 }], "n3 may have applied"],
  ["one has stopped later in the record", [stopped, stoppedAt(7, "7/3")], "n3 may have applied"],
  ["one is on its way there", [stopped, { phase: "replaying", position: 3 }], "n3 has not reached the command"],
  ["it is another command", [stoppedAt(9, "9/0")], "not at command 7/2"],
  ["it is an expiry", [stoppedAt(7, null)], "install a version of Quipu that fixes the bug"],
  ["nothing has stopped", [{ phase: "serving", position: 9 }], "no replica of shard 1 is stopped"],
])("%s", async (_, others, text) => {
  expect(await tryVoid(others)).toContain(text);
});

test("without --accept-data-loss nothing is stored", async () => {
  expect(await tryVoid([stopped], false)).toContain("run this command again with --accept-data-loss");
});
