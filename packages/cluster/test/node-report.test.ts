/** The reports that nodes exchange. */
import { expect, test } from "vitest";
import { nodeReportSchema } from "../src/peers/node-report.ts";

test("a long text does not make the other nodes drop a report", () => {
  const [text, address] = ["x".repeat(1_000), { host: "n1", port: 1 }];
  const numbers = { member: 1, incarnation: 1, term: 1, leader: 1, appliedPosition: 1, committedPosition: 1 };
  const texts = { secrets: { "admin-secret": text }, sickness: { part: "disk", text }, failing: [text] };
  const report = {
    version: "1.0.0",
    ready: true,
    phase: "serving",
    role: "leader",
    members: [1],
    ...numbers,
    ...texts,
  };
  expect(nodeReportSchema.parse({ ...report, resp: address, http: address })).toMatchObject(texts);
});
