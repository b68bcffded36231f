<?php
// One process of an application in PHP: see ../libraries.deep.test.ts.
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;
use Symfony\Component\RateLimiter\RateLimiterFactory;
use Symfony\Component\RateLimiter\Storage\CacheStorage;

foreach (['Cache', 'Lock', 'RateLimiter'] as $component) {
    require "Symfony/Component/$component/autoload.php";
}

$job = $argv[1];
[$port, $attempts, $limit] = array_map('intval', array_slice($argv, 2));
$variant = explode(':', $job)[1];
$redis = RedisAdapter::createConnection("redis://127.0.0.1:$port");
$locks = new LockFactory(new RedisStore($redis));

if ($variant === 'lock') {
    $attempt = function () use ($job, $locks, $redis) {
        $lock = $locks->createLock($job);
        $lock->acquire(true);
        $isAlone = $redis->incr("$job:inside") === 1;
        $lock->refresh();
        $redis->decr("$job:inside");
        $lock->release();
        $lock->acquireRead(true);
        $hasWriter = $redis->get("$job:inside") !== '0';
        $lock->release();
        return $isAlone && !$hasWriter;
    };
} else {
    $period = ['interval' => '1 day'];
    $settings = ['id' => $job, 'policy' => $variant, 'limit' => $limit, 'rate' => $period] + $period;
    $limiters = new RateLimiterFactory($settings, new CacheStorage(new RedisAdapter($redis)), $locks);
    $attempt = fn () => $limiters->create('customer')->consume()->isAccepted();
}

echo "ready\n";
stream_get_contents(STDIN);
echo count(array_filter(range(1, $attempts), $attempt)), "\n";
