/**
 * Runs the scenarios of testdata/raft. `UPDATE=1 npx vitest run packages/consensus/test/raft/scenarios.test.ts`
 * rewrites the traces; review the differences before you commit them.
 */
import { describe } from "vitest";
import { testScenarios } from "../replay.ts";
import { Scenario } from "./scenario.ts";

describe("scenarios", () => testScenarios("raft", () => new Scenario()));
