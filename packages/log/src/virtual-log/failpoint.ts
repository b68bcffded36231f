/** The deliberate bug of the virtual log: the chain is written without checking whether another node changed it. */
export type VirtualLogFailpoint = "chain-not-conditional";
