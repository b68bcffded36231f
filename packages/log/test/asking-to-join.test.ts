/** A member that a move waits for asks to join its group at short intervals. */
import { emptyConfiguration, memberOf } from "@quipu/consensus";
import { expect, test } from "vitest";
import type { GroupHost } from "../src/engines/group/group-host.ts";
import { MembershipController } from "../src/engines/group/membership-controller.ts";
import { groupSettings } from "../src/engines/group/settings.ts";

const [voter, member] = [memberOf(1, 0), memberOf(2, 0)];

test.each([
  { who: "a member without a configuration", requests: 5 },
  { who: "a learner that hears no leader", voters: [voter], learners: [member], requests: 5 },
  { who: "a voter that hears no leader", voters: [voter, member], requests: 5 },
  { who: "a member that was removed", voters: [voter], leader: voter, requests: 5 },
  { who: "a learner that hears its leader", voters: [voter], learners: [member], leader: voter, requests: 0 },
  { who: "a voter in an election outside of a move", voters: [voter, member], isMoving: false, requests: 0 },
])("$who asks $requests times before its first regular check", (row) => {
  const { voters = [], learners = [], leader, isMoving = true, requests } = row;
  const configuration = { ...emptyConfiguration, voters, learners };
  const sent: unknown[] = [];
  const host = {
    group: 1,
    member,
    nowTicks: 1,
    settings: { ...groupSettings, placementOf: () => ({ isMoving, stays: () => true }) },
    leadership: { role: "follower", leader },
    configuration,
    inspect: () => ({ member, configuration, configurationIndex: 0, committed: 0 }),
    hub: { peers: () => [voter], send: (_: unknown, message: unknown) => sent.push(message) },
  };
  const change = () => Promise.resolve();
  const controller = new MembershipController(host as unknown as GroupHost, { silentTicks: () => 0 }, change, true);
  for (; host.nowTicks < groupSettings.joinTicks; host.nowTicks++) controller.tick();
  expect(sent).toEqual(Array.from({ length: requests }, () => ({ type: "join", group: 1 })));
});
