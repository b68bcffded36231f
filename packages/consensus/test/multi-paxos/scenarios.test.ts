/**
 * Runs the scenarios of testdata/multi-paxos. `UPDATE=1 npx vitest run
 * packages/consensus/test/multi-paxos/scenarios.test.ts` rewrites the traces; review the differences before you commit
 * them.
 */
import { describe } from "vitest";
import { testScenarios } from "../replay.ts";
import { PaxosScenario } from "./scenario.ts";

describe("scenarios", () => testScenarios("multi-paxos", () => new PaxosScenario()));
