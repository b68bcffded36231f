/** The defaults and limits of a history request, which are the same on every interface. */
export const lookBackMsDefault: number = 7 * 86_400_000;
export const changesDefault = 50;
export const changesMax = 10_000;
