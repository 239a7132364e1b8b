<?php

declare(strict_types=1);

namespace Consentd;

/** A form wasn't fully recorded, or one of its choices has no effect. */
final class FormError extends ConsentdError
{
    /**
     * @param bool $optOutsRecorded every no of the form is known to be recorded under a name in the
     *     policy
     * @param bool $mustRetry the caller has to keep the form and send it again
     */
    public function __construct(
        string $message, string $reason = '', int $code = 0,
        public readonly bool $optOutsRecorded = false, public readonly bool $mustRetry = true,
    ) {
        parent::__construct($message, $reason, $code);
    }
}
