<?php

declare(strict_types=1);

namespace Consentd;

/** A form wasn't fully recorded, or one of its consents has no effect. */
final class FormError extends ConsentdError
{
    /** A retry fails again for these reasons. After FUTURE_TIME, it could undo a later opt-out. */
    private const PERMANENT = [
        'NO_EFFECT', 'INVALID_ARGUMENT', 'UNKNOWN_PERMISSION', 'HISTORY_TOO_LONG', 'TOO_MANY_NAMES',
        'MESSAGE_TOO_LARGE', 'FUTURE_TIME',
    ];

    /** The caller has to keep the form and send it again */
    public readonly bool $mustRetry;

    /**
     * @param bool $optOutsRecorded every no of the form is known to be recorded under a name in the
     *     policy
     */
    public function __construct(
        string $message, string $reason = '', int $code = 0,
        public readonly bool $optOutsRecorded = false,
    ) {
        parent::__construct($message, $reason, $code);
        $this->mustRetry = !($optOutsRecorded && in_array($reason, self::PERMANENT, true));
    }
}
