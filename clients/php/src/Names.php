<?php

declare(strict_types=1);

namespace Consentd;

/**
 * Permission names, and ids that were passed in their place.
 *
 * @internal
 */
final class Names
{
    private const PERMISSION = '~^[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?$~D';

    public static function isValid(mixed $name): bool
    {
        return is_string($name) && preg_match(self::PERMISSION, $name) === 1;
    }

    /** Returns whether a caller may have passed the permission as the subject. */
    public static function lookSwapped(mixed $subject, mixed $permission): bool
    {
        if (!self::isValid($permission)) {
            return true;
        }

        // An id may also be a valid name, so only a channel in the wrong argument shows a swap.
        return self::isValid($subject) && str_contains($subject, '/')
            && !str_contains($permission, '/');
    }

    /** Replaces an error that quotes an unknown permission, which may be a person's id. */
    public static function withoutName(ConsentdError $error): ConsentdError
    {
        if ($error->reason !== 'UNKNOWN_PERMISSION') {
            return $error;
        }
        return new ConsentdError("the policy doesn't declare this permission: check its name, and "
            . 'pass the subject first', $error->reason, $error->getCode());
    }
}
