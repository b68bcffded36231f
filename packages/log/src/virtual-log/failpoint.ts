/** Deliberate bugs of the virtual log: the tests must catch every one. */
export type VirtualLogFailpoint =
  /** The chain is extended at a tail that was read before the seal. */
  | "tail-before-seal"
  /** The chain is extended without sealing the old segment. */
  | "extended-without-seal"
  /** The chain is written without checking whether another node changed it. */
  | "chain-not-conditional"
  /** Readers move to the newest segment before they have finished the old one. */
  | "reader-crosses-early"
  /** A segment is removed from the chain as soon as this node no longer needs it. */
  | "dropped-on-own-checkpoint";
