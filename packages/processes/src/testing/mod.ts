/** Helpers for the tests of every package: how much work a test does, and its seeds. */
export { effort, isFullEffort, sample, stride, sweep } from "./effort.ts";
export { testSeed } from "./seeds.ts";
