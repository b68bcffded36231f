/** Helpers for the tests of every package: how much work a test does, and its fresh seeds. */
export { effort, isFullEffort, sample, stride, sweep } from "./effort.ts";
export { freshSeed, runSeed } from "./seeds.ts";
