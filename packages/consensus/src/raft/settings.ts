/** The settings of a Raft core. */
import { type CoreSettings, defaultCoreSettings } from "../settings.ts";

export interface RaftSettings extends CoreSettings {
  /**
   * The maximum size of uncommitted entries. Further proposals are refused as `overloaded`; a single one is always
   * accepted, however large.
   */
  readonly uncommittedBytesMax: number;
  /**
   * The number of entries by which a new voter may be behind. One further behind would delay commits while it catches
   * up (thesis §4.2.1).
   */
  readonly promotionLagEntriesMax: number;
}

export const defaultRaftSettings: RaftSettings = {
  ...defaultCoreSettings,
  uncommittedBytesMax: 32 * 1024 * 1024, // Limits what accumulates while there is no quorum.
  promotionLagEntriesMax: 4096, // One message.
};
