/** The simulator demands service only from nodes that really are a majority. */
import { type Configuration, memberId } from "@quipu/consensus";
import { expect, test } from "vitest";
import type { ChainCheckers } from "../src/cluster/chain-checkers.ts";
import type { ConsensusChecker } from "../src/cluster/checker.ts";
import type { ClusterHost } from "../src/cluster/host.ts";
import { Standing } from "../src/cluster/standing.ts";

const hosts = [1, 2, 3].map((node) => ({ node, member: memberId(node) }) as unknown as ClusterHost);
const members = [1, 2, 3].map((node) => memberId(node));
const committed: Configuration = { voters: members, outgoing: [], learners: [], learnersNext: [] };

test.each([
  ["no change", committed, true],
  ["an uncommitted change that needs the third", { ...committed, voters: members.slice(1), outgoing: members }, false],
])("whether two of three voters are a majority, if one has %s", (_, ofFirst, expected) => {
  const member = (id: number): unknown => ({ view: { configuration: id === members[0] ? ofFirst : committed } });
  const checker = { configuration: committed, member } as unknown as ConsensusChecker;
  const chains = { areBootstrapped: true, isKeptAlone: false, openGroups: [2] as readonly number[] } as ChainCheckers;
  expect(new Standing(hosts, new Map([[2, checker]]), chains).haveMajorities(hosts.slice(0, 2))).toBe(expected);
});
