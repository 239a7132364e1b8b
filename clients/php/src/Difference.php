<?php

declare(strict_types=1);

namespace Consentd;

/** A check on which consentd and the application disagree. It never allows anything. */
final class Difference
{
    /**
     * @param bool $own how the application decided; consentd decides the opposite
     * @param string $reason the reason for consentd's decision, such as NO_CONSENT
     */
    public function __construct(
        public readonly string $subject, public readonly string $permission,
        public readonly bool $own, public readonly string $reason,
    ) {
    }
}
