/** Machines that fail if an operation touches what it has not claimed. */
import { CounterMachine, type MachineOptions } from "../../src/machine/machine.ts";
import { claimChecker } from "../../src/testing/claim-checker.ts";

export function checkedMachine(options: MachineOptions = {}): CounterMachine {
  return new CounterMachine({ ...options, checker: claimChecker });
}
