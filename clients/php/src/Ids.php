<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Converts the application's values to ids.
 *
 * @internal
 */
final class Ids
{
    public static function isNobody(mixed $subject): bool
    {
        return in_array($subject, [null, false, '', 0, 0.0], true);
    }

    /** Returns whether a value can't be an id. PHP would cast true to the id "1". */
    private static function isUnusable(mixed $subject): bool
    {
        $isNumber = is_int($subject) || is_float($subject) && fmod($subject, 1) === 0.0
            && abs($subject) < 2 ** 53; // larger floats may be rounded
        return self::isNobody($subject)
            || is_scalar($subject) && !is_string($subject) && !$isNumber;
    }

    /** Returns the subject of a check or event as a string. */
    public static function subjectOf(mixed $subject): string
    {
        if (self::isUnusable($subject)) {
            throw new ConsentdError('an id must be a string, or a nonzero integer '
                . 'below 2^53', 'INVALID_ARGUMENT');
        }
        return self::idOf($subject);
    }

    /** Returns an id as a string. PHP converts array keys such as '1001' to integers. */
    public static function idOf(mixed $id): string
    {
        if (is_string($id) || is_int($id) || $id instanceof \Stringable) {
            return (string) $id;
        }
        if (is_float($id) && fmod($id, 1) === 0.0 && abs($id) < 2 ** 53) {
            return (string) (int) $id;
        }
        throw new \TypeError('an id must be a string, not ' . get_debug_type($id));
    }

    /** Returns the id in a row, or an empty string: a bad row doesn't end a job. */
    public static function usableIdOf(mixed $subject): string
    {
        if (is_int($subject)) { // a fast path for long lists
            return $subject === 0 ? '' : (string) $subject;
        }
        if (!is_string($subject)) {
            $subject = self::isUnusable($subject) ? '' : self::idOf($subject);
        }
        return preg_match('//u', $subject) === 1 ? $subject : '';
    }
}
