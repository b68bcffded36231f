/**
 * A live member is not replaced by one that claims to be its successor, and a closed group refuses membership changes.
 */
import { memberOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { bytesOf, TestCluster } from "./group-harness.ts";

test("a live member is not replaced, even if another one claims to be its successor", async () => {
  const cluster = await TestCluster.open({ seed: 1 });
  const leader = await cluster.untilLeader();
  await cluster.until(cluster.node(leader).log.append([bytesOf("a")]));
  // Simulates late messages of an earlier generation, or a second process with the number of a running node.
  for (const member of cluster.initialMembers) await cluster.start(memberOf(member, 77), "join");
  await cluster.forMs(5000);
  for (const member of cluster.initialMembers) {
    expect(cluster.group(member).inspect().configuration.voters).toEqual(cluster.initialMembers);
    await cluster.until(cluster.node(member).log.append([bytesOf("b")]));
  }
});

test("a change of members of a closed group is refused", async () => {
  const cluster = await TestCluster.open({ seed: 2 });
  const leader = await cluster.untilLeader();
  const group = cluster.group(leader);
  await cluster.node(leader).log.close();
  const change = group.changeMembers([leader], []);
  const error = await cluster.until(change.catch((reason: unknown) => reason));
  expect(error).toBeInstanceOf(QuipuError);
  expect(error).toMatchObject({ code: "SHUTTING_DOWN", outcome: "definite" });
});
