/** The Redis version whose commands, replies and error texts Quipu follows. Tests compare with this version. */
export const compatibleRedisVersion = "7.0.15";
