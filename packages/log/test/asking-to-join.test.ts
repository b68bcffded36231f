/** A member that a move waits for asks to join its group at short intervals. */
import { emptyConfiguration, memberOf } from "@quipu/consensus";
import { expect, test } from "vitest";
import type { GroupHost } from "../src/engines/group/group-host.ts";
import { MembershipController } from "../src/engines/group/membership-controller.ts";
import { groupSettings } from "../src/engines/group/settings.ts";

const [voter, member] = [memberOf(1, 0), memberOf(2, 0)];

test.each([
  { who: "a member without a configuration", learners: undefined, leader: undefined, requests: 4 },
  { who: "an initial learner that was removed before it opened the group", learners: [member], requests: 4 },
  { who: "a learner that hears its leader", learners: [member], leader: voter, requests: 0 },
])("$who asks $requests times before its first regular check", ({ learners, leader, requests }) => {
  const sent: unknown[] = [];
  const host = {
    group: 1,
    member,
    nowTicks: 1,
    settings: { ...groupSettings, placementOf: () => ({ stays: () => true }) },
    leadership: { role: "follower", leader },
    configuration: { ...emptyConfiguration, ...(learners && { voters: [voter], learners }) },
    hub: { peers: () => [voter], send: (_: unknown, message: unknown) => sent.push(message) },
  };
  const change = () => Promise.resolve();
  const controller = new MembershipController(host as unknown as GroupHost, { silentTicks: () => 0 }, change, true);
  for (; host.nowTicks < groupSettings.joinTicks; host.nowTicks++) controller.tick();
  expect(sent).toEqual(Array.from({ length: requests }, () => ({ type: "join", group: 1 })));
});
