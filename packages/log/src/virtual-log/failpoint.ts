/** Deliberate bugs of the virtual log: the tests must catch every one. */
export type VirtualLogFailpoint =
  /** The chain is extended at a tail that was read before the seal. */
  | "tail-before-seal"
  /** The chain is written without checking whether another node changed it. */
  | "chain-not-conditional";
