<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Logs failed checks and warnings, at most once a minute for each kind.
 *
 * @internal
 */
final class Log
{
    /** Seconds without a failure, after which a success ends an outage */
    private const RECOVERY_DELAY = 5;

    /** The last failure of a logged outage. Web requests share the mtime of a file instead. */
    private static ?int $failedAt = null;

    /** @var array<string, resource> by kind */
    private static array $ownFiles = [];

    public static function unanswered(ConsentdError $error): void
    {
        $isLogged = self::write($error->getMessage(), $error->reason, 'failed checks');
        if (!$error->isOutage || !$isLogged && self::failedAt() === null) {
            return;
        }

        if (PHP_SAPI === 'cli') {
            self::$failedAt = time();
        } else {
            self::withOutageFile(self::folder(), fn (string $path) => touch($path, time()));
        }
    }

    /** Logs the end of an outage, if its start was logged. */
    public static function answered(): void
    {
        $failedAt = self::failedAt();
        if ($failedAt === null || time() - $failedAt < self::RECOVERY_DELAY) {
            return;
        }

        // Only one of several concurrent requests can delete the file.
        self::$failedAt = null;
        if (PHP_SAPI === 'cli' || self::withOutageFile(self::folder(), unlink(...))) {
            error_log('consentd: checks are succeeding again');
        }
    }

    private static function failedAt(): ?int
    {
        if (PHP_SAPI === 'cli') {
            return self::$failedAt;
        }

        // Every successful check gets here, so avoid folder(), which creates a temporary file.
        $folder = function_exists('posix_geteuid')
            ? sys_get_temp_dir() . '/consentd-' . posix_geteuid() : self::folder();
        $modifiedAt = fn (string $path) => is_file($path) ? filemtime($path) : false;
        return self::withOutageFile($folder, $modifiedAt) ?: null;
    }

    /** Calls $use with the path of the file that marks a logged outage, and suppresses warnings. */
    private static function withOutageFile(?string $folder, \Closure $use): int|bool
    {
        set_error_handler(fn () => true);
        try {
            clearstatcache();
            return $folder === null ? false : $use("$folder/" . md5(__DIR__) . '.outage');
        } finally {
            restore_error_handler();
        }
    }

    public static function warning(ConsentdError $warning): void
    {
        self::write($warning->getMessage(), $warning->getMessage(), 'events');
    }

    public static function withoutId(): void
    {
        self::write('skipped a subject without a usable id', 'segment', 'rows');
    }

    /** Logs a message unless it is rate-limited, and returns whether it did. */
    private static function write(string $message, string $kind, string $counted): bool
    {
        $count = 1;
        set_error_handler(fn () => true); // without a state file, nothing is rate-limited
        try {
            // Log each unknown permission separately, so that one error doesn't hide another. Only
            // the first few names get a file, because they may come from user input.
            $isNamed = $kind === 'UNKNOWN_PERMISSION';
            $file = ($isNamed ? self::open($message, 20) : false) ?: self::open($kind);
            for ($i = 0; $i < 20 && !flock($file, LOCK_EX | LOCK_NB); $i++) {
                usleep(100);
            }
            [$loggedAt, $since] = array_map(intval(...), explode(' ', fgets($file) ?: '0 0'));
            $count += $since;
            $isEarly = abs(time() - $loggedAt) < 60;
            rewind($file);
            fprintf($file, "%d %09d\n", $isEarly ? $loggedAt : time(), $isEarly ? $count : 0);
            flock($file, LOCK_UN);
            if ($isEarly) {
                return false;
            }
        } catch (\TypeError) { // there is no file
        } finally {
            restore_error_handler();
        }
        $more = $count > 1 ? " ($count $counted since the last such line)" : '';
        error_log("consentd: $message$more");
        return true;
    }

    /**
     * Opens the state file for a kind, which holds the time of the last line and the count since
     * then. Requests share a file, because PHP keeps no other state between them. No file is
     * created if $most already exist.
     *
     * @return resource|false
     */
    private static function open(string $kind, int $most = PHP_INT_MAX)
    {
        if (PHP_SAPI === 'cli') {
            if (!isset(self::$ownFiles[$kind]) && count(self::$ownFiles) >= $most) {
                return false;
            }
            self::$ownFiles[$kind] ??= tmpfile();
            rewind(self::$ownFiles[$kind]);
            return self::$ownFiles[$kind];
        }
        if (($folder = self::folder()) === null) {
            return false;
        }
        $prefix = "$folder/" . md5(__DIR__) . '-';
        $path = $prefix . md5($kind);
        return is_file($path) || count(glob("$prefix*") ?: []) < $most ? fopen($path, 'c+') : false;
    }

    /** Returns the directory that all requests share, or null if there is none. */
    private static function folder(): ?string
    {
        static $folder = false;
        if ($folder !== false) {
            return $folder;
        }
        set_error_handler(fn () => true);
        try {
            $user = fstat(tmpfile())['uid'];
            $folder = sys_get_temp_dir() . "/consentd-$user";
            is_dir($folder) || mkdir($folder, 0700);
            // Another user's directory could contain symlinks to this user's files.
            return $folder = lstat($folder)['uid'] === $user ? $folder : null;
        } catch (\TypeError) { // there is no temporary directory
            return $folder = null;
        } finally {
            restore_error_handler();
        }
    }
}
